"""Stands in for a kubelet and for cluster DNS: runs the pods of the API server with Podman.

Twice a second, a thread of `Host` compares the pods in the API server with those that run. It starts and stops
containers, writes their volumes, probes them, reports their status, and publishes their names.

It knows nothing about Quorate. Everything about a container comes from the specification of its pod.
"""

import base64
import os
import re
import shutil
import signal
import subprocess
import threading
import time
import traceback
import urllib.error
import urllib.request
from pathlib import Path

from control_plane import ControlPlane, Json, run, start

# The host's address on the bridge of the pods. Its DNS server listens there.
GATEWAY = "10.244.0.1"
DOMAIN = "shop.svc.cluster.local"
# A container that has exited is restarted this long after its last liveness probe or its last restart.
RESTART_DELAY_SECONDS = 10
# A number of failed probes that exceeds every `failureThreshold`. It keeps a new pod unready until a probe succeeds.
MANY_FAILURES = 1 << 20
# Keeps a deleted pod in the API server until its container has ended, as a kubelet does.
FINALIZER = "example.com/container"
PODMAN_CONFIG = """
[engine]
runtime = "runc"
cgroup_manager = "cgroupfs"
events_logger = "file"
[containers]
log_driver = "none"
"""


class Pod:
    """A pod with one container, and a network namespace with an address that no pod had before."""

    def __init__(self, host: "Host", pod: Json, number: int) -> None:
        self.host = host
        self.metadata = pod["metadata"]
        self.spec = pod["spec"]
        (self.container,) = self.spec["containers"]
        self.name: str = self.metadata["name"]
        # Names the container, its network namespace, and its link to the bridge.
        self.id = f"pod{number}"
        self.address = f"10.244.0.{number}"
        self.directory = Path("pods", self.id).absolute()
        # The directory of each persistent volume, by the volume's name.
        self.persistent_volumes = {
            volume["name"]: host.claims[volume["persistentVolumeClaim"]["claimName"]]
            for volume in self.spec["volumes"]
            if "persistentVolumeClaim" in volume
        }
        # The failures in a row of each probe. A new pod counts as live, but not as ready.
        self.failures = {"livenessProbe": 0, "readinessProbe": MANY_FAILURES}
        self.probed_at = dict.fromkeys(self.failures, 0.0)
        # The phase and the readiness that were last reported to the API server.
        self.status: Json = None
        # For each volume with a Secret or ConfigMap, the version whose files it has.
        self.versions: dict[str, str] = {}
        # True if the pod is on a host that has died.
        self.is_dead = False

        # Create the pod's network namespace, with a link to the bridge `pods`.
        run("ip", "netns", "add", self.id)
        run("ip", "link", "add", self.id, "up", "master", "pods", "type", "veth", "peer", "eth0", "netns", self.id)
        commands = f"link set lo up\nlink set eth0 up\naddress add {self.address}/24 dev eth0\n"
        run("ip", "-netns", self.id, "-batch", "-", stdin=commands)
        self.write_volumes()
        self.start()

    def volume(self, name: str) -> Path:
        """Returns the directory of a volume on the host."""
        return self.persistent_volumes.get(name, self.directory / name)

    def write_volumes(self) -> None:
        """Creates the volumes, and updates the files of Secrets and ConfigMaps that have changed."""
        group = self.spec["securityContext"]["fsGroup"]
        for volume in self.spec["volumes"]:
            directory = self.volume(volume["name"])
            directory.mkdir(parents=True, exist_ok=True)
            # As in Kubernetes, root owns each volume, and `fsGroup` gives it to the group.
            os.chown(directory, 0, group)
            directory.chmod(0o2775)

            if source := volume.get("secret"):
                secret = self.host.secrets[source["secretName"]]
                files = {name: base64.b64decode(text) for name, text in secret["data"].items()}
                version = secret["metadata"]["resourceVersion"]
            elif source := volume.get("configMap"):
                config_map = self.host.config_maps[source["name"]]
                files = {name: text.encode() for name, text in config_map["data"].items()}
                version = config_map["metadata"]["resourceVersion"]
            elif source := volume.get("downwardAPI"):
                files = {item["path"]: self.field(item["fieldRef"]).encode() for item in source["items"]}
                version = self.metadata["resourceVersion"]
            else:
                assert "emptyDir" in volume or volume["name"] in self.persistent_volumes, volume
                continue

            if self.versions.get(volume["name"]) != version:
                self.versions[volume["name"]] = version
                for name, content in files.items():
                    # The rename keeps the container from seeing half a file.
                    file = directory / "..new"
                    file.write_bytes(content)
                    file.chmod(source["defaultMode"] | 0o440)
                    file.rename(directory / name)

    def field(self, reference: Json) -> str:
        """Returns the field of the pod that a `fieldRef` names."""
        fields = {"metadata.name": self.name}
        for kind in ("labels", "annotations"):
            fields |= {f"metadata.{kind}['{key}']": value for key, value in self.metadata.get(kind, {}).items()}
        return fields[reference["fieldPath"]]

    def variables(self) -> dict[str, str]:
        """Returns the container's environment. A value can be a field of the pod, or refer to an earlier `$(NAME)`."""
        variables: dict[str, str] = {}
        for source in self.container.get("envFrom", []):
            variables |= self.host.config_maps[source["configMapRef"]["name"]]["data"]
        for variable in self.container["env"]:
            if source := variable.get("valueFrom"):
                value = self.field(source["fieldRef"])
            else:
                value = re.sub(r"\$\((\w+)\)", lambda found: variables.get(found[1], found[0]), variable["value"])
            variables[variable["name"]] = value
        return variables

    def start(self) -> None:
        """Starts the container, with the restrictions and mounts of its specification."""
        user = self.spec["securityContext"]
        rights = self.container["securityContext"]
        options = [f"--user={user['runAsUser']}:{user['runAsGroup']}", f"--group-add={user['fsGroup']}"]
        options += [f"--cap-drop={capability}" for capability in rights["capabilities"]["drop"]]
        if rights["readOnlyRootFilesystem"]:
            options += ["--read-only", "--read-only-tmpfs=false"]
        if not rights["allowPrivilegeEscalation"]:
            options += ["--security-opt=no-new-privileges"]
        if memory := self.container["resources"].get("limits", {}).get("memory"):
            # Podman writes `512M` for the `512Mi` of Kubernetes.
            options += [f"--memory={memory.removesuffix('i')}"]

        options += [f"--env={name}={value}" for name, value in self.variables().items()]
        for mount in self.container["volumeMounts"]:
            mode = "ro" if mount.get("readOnly") else "rw"
            options += [f"--volume={self.volume(mount['name'])}:{mount['mountPath']}:{mode}"]
        options += [f"--network=ns:/run/netns/{self.id}", f"--volume={self.host.resolver}:/etc/resolv.conf:ro"]
        options += ["--rm", "--pull=never", f"--name={self.id}", f"--cgroup-parent={self.host.cgroup}"]
        log = self.host.logs / f"{self.name}.{self.id}"
        self.process = start(log, "podman", "run", *options, self.container["image"], *self.container["args"])

    def probe(self, kind: str) -> bool:
        """Sends the probe of this kind if it is due. Returns false if it has failed too often in a row."""
        probe = self.container.get(kind)
        if not probe:
            return True
        if time.monotonic() >= self.probed_at[kind] + probe["periodSeconds"]:
            self.probed_at[kind] = time.monotonic()
            ports = {port["name"]: port["containerPort"] for port in self.container["ports"]}
            url = f"http://{self.address}:{ports[probe['httpGet']['port']]}{probe['httpGet']['path']}"
            try:
                urllib.request.urlopen(url, timeout=probe["timeoutSeconds"]).close()
                self.failures[kind] = 0
            except OSError:
                self.failures[kind] += 1
        return bool(self.failures[kind] < probe["failureThreshold"])

    def check(self) -> None:
        """Probes the container, restarts it if necessary, and reports its status."""
        # On a dead host, nothing restarts the container. Kubernetes still lists the pod as running, but not as ready.
        if self.is_dead:
            return self.report("Running", is_ready=False)
        self.write_volumes()
        code = self.process.poll()
        if code is None:
            self.stop_unless_live()
            self.report("Running", is_ready=self.probe("readinessProbe"))
        elif self.spec["restartPolicy"] == "Never":
            self.report("Failed" if code else "Succeeded", is_ready=False)
        else:
            self.restart_if_due(code)
            self.report("Running", is_ready=False)

    def stop_unless_live(self) -> None:
        """Stops a container that fails its liveness probe. A later check finds that it has exited, and restarts it."""
        if not self.probe("livenessProbe"):
            self.host.restarts.append(f"{self.name} is not live")
            self.failures["livenessProbe"] = 0
            self.end(grace_seconds=0)

    def restart_if_due(self, code: int) -> None:
        """Starts the container again, which has exited with `code`, once `RESTART_DELAY_SECONDS` have passed."""
        if time.monotonic() > self.probed_at["livenessProbe"] + RESTART_DELAY_SECONDS:
            self.host.restarts.append(f"{self.name} has exited with code {code}")
            # This delays the next restart, and gives the container a full period before its first probe.
            self.probed_at["livenessProbe"] = time.monotonic()
            self.start()

    def report(self, phase: str, is_ready: bool) -> None:
        """Sends the pod's status to the API server, if it has changed."""
        if self.status != (phase, is_ready):
            self.status = (phase, is_ready)
            now = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime())
            ready = {"type": "Ready", "status": str(is_ready), "lastTransitionTime": now}
            status = {"phase": phase, "podIP": self.address, "podIPs": [{"ip": self.address}], "conditions": [ready]}
            patch = {"metadata": {"uid": self.metadata["uid"]}, "status": status}
            if not self.host.patch_pod(f"{self.name}/status", patch):
                # The report has not arrived, so the next check sends it again.
                self.status = None

    def crash(self) -> None:
        """Kills the container. Unless the pod is dead, a later check starts it again."""
        run("podman", "kill", self.id)

    def end(self, grace_seconds: int) -> None:
        """Stops the container. Kills it if it still runs after `grace_seconds`."""
        # `podman stop` does nothing if `podman run` has not created the container yet, so repeat it.
        while self.process.poll() is None:
            command = ["podman", "stop", "--ignore", f"--time={grace_seconds}", self.id]
            done = subprocess.run(command, text=True, capture_output=True, check=False)
            # Despite --ignore, this fails if `podman run --rm` removes the container at the same time.
            assert done.returncode == 0 or "no such container" in done.stderr, done.stderr
            time.sleep(0.2)


class Host:
    """The machine on which all pods run. It changes mounts and networks, so it needs namespaces of its own."""

    def __init__(self, api: ControlPlane, image: Path, logs: Path, cgroup: str) -> None:
        self.api = api
        self.logs = logs
        self.cgroup = cgroup
        # The running pods, by their uid.
        self.pods: dict[str, Pod] = {}
        # The directory of each PersistentVolumeClaim, by the claim's name.
        self.claims: dict[str, Path] = {}
        # The zone of a claim, by its name. Other claims can be mounted in any zone.
        self.zones: dict[str, str] = {}
        self.secrets: Json = {}
        self.config_maps: Json = {}
        # The reason for each restart of a container.
        self.restarts: list[str] = []
        # The addresses of the pods behind each service. By default, a service has only ready pods.
        self.services: dict[str, list[str]] = {}
        # The traceback, if the thread has failed.
        self.error: str | None = None
        # The number of the newest pod, which is also the last byte of its address. `GATEWAY` has the number 1.
        self.last_number = 1
        self.is_running = True

        # Podman keeps its files in these directories, so give it private ones.
        Path("var-lib").mkdir()
        run("mount", "--bind", "var-lib", "/var/lib")
        for directory in ("/run", "/dev/shm"):
            run("mount", "-t", "tmpfs", "tmpfs", directory)
        Path("containers.conf").write_text(PODMAN_CONFIG)
        os.environ["CONTAINERS_CONF"] = str(Path("containers.conf").absolute())
        run("podman", "load", "--input", image)

        # Create the bridge for the pods, and start a DNS server that answers only from the file `names`.
        run("ip", "link", "add", "pods", "address", "02:00:00:00:00:01", "up", "type", "bridge")
        run("ip", "address", "add", f"{GATEWAY}/24", "dev", "pods")
        self.resolver = Path("resolv.conf").absolute()
        self.names = Path("names").absolute()
        self.resolver.write_text(f"nameserver {GATEWAY}\nsearch {DOMAIN} svc.cluster.local cluster.local\noptions ndots:5\n")
        self.names.touch()
        options = ["--no-daemon", "--conf-file=/dev/null", "--no-resolv", "--no-hosts", "--local=/#/"]
        self.dns = start(logs / "dns", "dnsmasq", *options, f"--listen-address={GATEWAY}", f"--addn-hosts={self.names}")

        self.thread = threading.Thread(target=self.keep_in_sync, daemon=True)
        self.thread.start()

    def keep_in_sync(self) -> None:
        try:
            while self.is_running:
                self.sync_pods()
                self.sync_names()
                time.sleep(0.5)
        except Exception:
            self.error = traceback.format_exc()

    def sync_pods(self) -> None:
        """Makes the containers and volumes match the objects in the API server."""
        wanted = {wanted_pod["metadata"]["uid"]: wanted_pod for wanted_pod in self.existing("pods")}
        claims = [claim["metadata"] for claim in self.existing("persistentvolumeclaims")]
        self.claims = {claim["name"]: Path("volumes", claim["uid"]).absolute() for claim in claims}
        self.secrets = self.api.objects("secrets")
        self.config_maps = self.api.objects("configmaps")

        self.stop_deleted_pods(wanted)
        self.sync_volumes()
        self.start_new_pods(wanted)
        for pod in self.pods.values():
            pod.check()

    def stop_deleted_pods(self, wanted: dict[str, Json]) -> None:
        """Stops each pod that is no longer wanted, or whose claim was deleted."""
        for uid, pod in list(self.pods.items()):
            has_lost_volume = any(volume not in self.claims.values() for volume in pod.persistent_volumes.values())
            if has_lost_volume or uid not in wanted:
                # A deleted claim stands for a failed disk, so the container gets no time to shut down.
                pod.end(0 if has_lost_volume else pod.spec["terminationGracePeriodSeconds"])
                run("ip", "link", "delete", pod.id)
                run("ip", "netns", "delete", pod.id)
                del self.pods[uid]
                self.patch_pod(pod.name, {"metadata": {"uid": uid, "$deleteFromPrimitiveList/finalizers": [FINALIZER]}})

    def sync_volumes(self) -> None:
        """Deletes the data of deleted claims, and creates new volumes. Like real ones, they have `lost+found`."""
        for volume in Path("volumes").absolute().glob("*"):
            if volume not in self.claims.values():
                shutil.rmtree(volume)
        for volume in self.claims.values():
            (volume / "lost+found").mkdir(parents=True, exist_ok=True)

    def start_new_pods(self, wanted: dict[str, Json]) -> None:
        """Starts each new pod once all its claims exist. A pod with claims in two zones stays pending."""
        for uid, wanted_pod in wanted.items():
            sources = [volume.get("persistentVolumeClaim") for volume in wanted_pod["spec"]["volumes"]]
            claims = [source["claimName"] for source in sources if source]
            has_its_claims = all(claim in self.claims for claim in claims)
            zones = {self.zones[claim] for claim in claims if claim in self.zones}
            is_new = uid not in self.pods and wanted_pod["status"]["phase"] == "Pending"
            if not (is_new and has_its_claims and len(zones) <= 1):
                continue
            if self.patch_pod(wanted_pod["metadata"]["name"], {"metadata": {"uid": uid, "finalizers": [FINALIZER]}}):
                self.last_number += 1
                self.pods[uid] = Pod(self, wanted_pod, self.last_number)

    def patch_pod(self, path: str, patch: Json) -> bool:
        """Patches a pod or its status. The patch has the pod's uid, so that it cannot hit a new pod of the same name.

        Returns false if the pod was deleted a moment ago.
        """
        try:
            self.api.request(f"/api/v1/namespaces/shop/pods/{path}", patch)
        except urllib.error.HTTPError as error:
            # The pod is gone (404), or its successor has another uid (409, 422).
            assert error.code in (404, 409, 422), error
            return False
        return True

    def existing(self, kind: str) -> list[Json]:
        """Returns the objects of a kind that are not being deleted."""
        return [item for item in self.api.objects(kind).values() if "deletionTimestamp" not in item["metadata"]]

    def sync_names(self) -> None:
        """Updates `services`, and the DNS names of the pods.

        The controller manager would list the pods of a service only if they were scheduled to a Node. These are not.
        """
        lines = []
        for name, service in self.api.objects("services").items():
            spec = service["spec"]
            # `<=` tests for a subset: the pod has each label of the selector.
            pods = [pod for pod in self.pods.values() if spec["selector"].items() <= pod.metadata["labels"].items()]
            pods = [pod for pod in pods if spec.get("publishNotReadyAddresses") or pod.status == ("Running", True)]
            self.services[name] = [pod.address for pod in pods]
            named = [pod for pod in pods if pod.spec.get("subdomain") == name]
            lines += [f"{pod.address} {pod.spec['hostname']}.{name}.{DOMAIN}\n" for pod in named]
        if self.names.read_text() != "".join(lines):
            self.names.write_text("".join(lines))
            # This makes dnsmasq read the file again.
            self.dns.send_signal(signal.SIGHUP)

    def pod(self, name: str) -> Pod | None:
        """Returns the running pod with this name, if there is one."""
        return next((pod for pod in list(self.pods.values()) if pod.name == name), None)

    def close(self) -> None:
        self.is_running = False
        self.thread.join()
        for pod in self.pods.values():
            pod.end(grace_seconds=0)
