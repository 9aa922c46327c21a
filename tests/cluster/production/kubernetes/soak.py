"""Tests packaging/helm with a real control plane, and follows docs/run/kubernetes.md.

    soak.py SCENARIO QUORATE [--pods 5] [--image TAR] [--directory DIR]

Each scenario is a function of the same name. `accepts` needs only the API server (control_plane.py). The others
also run the pods (host.py), while a client writes. The Helm release is `orders`, in the namespace `shop`.

*The manual* is that page. Its shell functions also appear in the scripts here: `q` runs the CLI, `apply` upgrades the
release with values.yaml, and `stop` stops the nodes and the backup until the next `apply`.

The scenarios read three fields of the `Host` that runs the pods. `services` has the addresses of the pods behind each
service, by default only of the ready ones. `claims` has the directory of each PersistentVolumeClaim. `restarts` has a
reason for each restart of a container, which begins with the name of its pod.

Needs root. The script starts itself again in namespaces of its own, whose network leads nowhere.
"""

import argparse
import contextlib
import hashlib
import http.client
import json
import os
import random
import re
import select
import socket
import ssl
import subprocess
import sys
import tempfile
import textwrap
import threading
import time
import urllib.request
from collections.abc import Callable
from pathlib import Path

from control_plane import ControlPlane, Json, run, wait_until
from host import Host, Pod

SOURCES = Path(__file__).resolve().parents[4]
# Each pod holds a *seat*, a stable position in the cluster. With a new volume, its node gets a new id: seat 2 has the
# ids 2, 1002, 2002 and so on.
SEAT_ID_STEP = 1000
CHART = "packaging/helm"
PAGE = SOURCES / "docs/run/kubernetes.md"
ADMIN_PORT = 7402
METRICS_PORT = 7403
HTTP_PORT = 7450
# Values that turn on every optional part of the chart.
ALL_PARTS = {
    "replicas": 5,
    "image": {"pullSecrets": ["registry"]},
    "config": '[log]\nformat = "json"\n',
    "storage": {"className": "fast"},
    "nodeSelector": {"disk": "ssd"},
    "tolerations": [{"key": "database", "operator": "Exists"}],
    "podAnnotations": {"team": "shop"},
    "priorityClassName": "database",
    "backup": {"enabled": True, "archive": "s3://backups/orders", "envSecret": "s3", "serviceAccount": "default"},
    "worker": {"enabled": True, "args": ["work", "mails", "--exec", "cat", "--jobs", 4]},
    "relay": {"enabled": True, "identities": ["orders-client", "bank-client"]},
    "networkPolicy": {"enabled": True},
    "monitoring": {"podMonitor": True, "rules": True, "labels": {"prometheus": "main"}},
}
# Values with which a user adapts the chart to the rules of their Kubernetes platform.
PLATFORM = {
    "image": {"pullPolicy": "Always"},
    "commonLabels": {"owner": "shop"},
    "commonAnnotations": {"contact": "shop@example.com"},
    "podLabels": {"mesh": "off", "app.kubernetes.io/name": "ignored"},
    "affinity": {
        "podAntiAffinity": {
            "requiredDuringSchedulingIgnoredDuringExecution": [
                {"topologyKey": "rack", "labelSelector": {"matchLabels": {"noisy": "yes"}}}
            ]
        }
    },
    "topologySpreadConstraints": [{"topologyKey": "rack", "maxSkew": 1, "whenUnsatisfiable": "DoNotSchedule"}],
    "serviceAccount": "default",
    "userFromPlatform": True,
    "podSecurityContext": {"supplementalGroups": [2000]},
    "securityContext": {"readOnlyRootFilesystem": False},
    "extraEnv": [{"name": "HTTPS_PROXY", "value": "http://proxy:3128"}],
    "extraVolumes": [{"name": "trust", "configMap": {"name": "trust"}}],
    "extraVolumeMounts": [{"name": "trust", "mountPath": "/etc/trust"}],
    "initContainers": [
        {
            "name": "agent",
            "image": "localhost/agent",
            "restartPolicy": "Always",
            "securityContext": {"allowPrivilegeEscalation": False, "capabilities": {"drop": ["ALL"]}},
        }
    ],
    "tmp": {"sizeLimit": "1Gi"},
    "podSpec": {"schedulerName": "custom", "terminationGracePeriodSeconds": 90},
    "probes": {"liveness": {"failureThreshold": 12}},
    "service": {"type": "NodePort", "annotations": {"balancer": "internal"}},
    "storage": {"labels": {"snapshots": "never"}, "annotations": {"tier": "gold"}},
    "extraObjects": [{"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "trust"}}],
}


def refused(reason: str, *command: str, stdin: str = "") -> None:
    """Runs a command, which must fail with `reason` in its standard error."""
    done = subprocess.run(command, input=stdin, text=True, capture_output=True, check=False)
    assert done.returncode != 0 and reason in done.stderr, f"{command}: {done.stdout}{done.stderr}"


def create(manifest: Json) -> None:
    run("kubectl", "-n", "shop", "create", "-f", "-", stdin=json.dumps({"apiVersion": "v1", **manifest}))


def manual_blocks() -> dict[str, list[tuple[str, str]]]:
    """Returns the language and the text of each block of the manual, by the title of its section."""
    sections = re.split(r"\n#{2,3} ", PAGE.read_text())[1:]
    blocks = {text.split("\n")[0]: re.findall(r"```(sh|yaml)\n(.*?)```", text, re.DOTALL) for text in sections}
    return {title: found for title, found in blocks.items() if found}


def define_kind(kind: str) -> None:
    """Lets the API server store a kind of the Prometheus Operator, with any content."""
    group = "monitoring.coreos.com"
    plural = f"{kind.lower()}s"
    schema = {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}
    versions = [{"name": "v1", "served": True, "storage": True, "schema": schema}]
    spec = {"group": group, "scope": "Namespaced", "names": {"kind": kind, "plural": plural}, "versions": versions}
    head = {"apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition"}
    run("kubectl", "create", "-f", "-", stdin=json.dumps({**head, "metadata": {"name": f"{plural}.{group}"}, "spec": spec}))


def prepare_namespace(api: ControlPlane) -> None:
    """Creates the namespace and all that the chart refers to, and checks that the namespace enforces its policy."""
    define_kind("PodMonitor")
    define_kind("PrometheusRule")
    run("kubectl", "create", "priorityclass", "database", "--value=1000")
    run("kubectl", "create", "namespace", "shop")
    run("kubectl", "label", "namespace", "shop", "pod-security.kubernetes.io/enforce=restricted")
    run("kubectl", "wait", "--for=condition=established", "crd", "--all")
    wait_until("the namespace has its account", lambda: api.objects("serviceaccounts"))
    refused("violates PodSecurity", "kubectl", "-n", "shop", "run", "unrestricted", "--image=localhost/quorate")


def accepts(api: ControlPlane) -> None:
    """Installs releases with all parts of the chart, and checks their objects. No pod runs.

    The namespace enforces the Pod Security Standard `restricted`, so the API server would refuse a privileged pod.
    """
    kubectl = ("kubectl", "-n", "shop")
    helm = ("helm", "-n", "shop")

    # Some scenario must run each section of the manual that has a code block. Search this file for the call.
    for title in manual_blocks():
        assert f'follow("{title}"' in Path(__file__).read_text(), f"no scenario follows {title}"

    prepare_namespace(api)

    # The API server accepts the manifests, and would refuse a misspelt field. The chart refuses wrong values.
    Path("all.json").write_text(json.dumps(ALL_PARTS))
    template = (*helm, "template", "orders", CHART, "-f", "all.json")
    apply = (*kubectl, "apply", "--dry-run=server", "--warnings-as-errors", "-f", "-")
    manifests = run(*template)
    run(*apply, stdin=manifests)
    refused("unknown field", *apply, stdin=manifests.replace("minReadySeconds", "minReadySecond"))
    for value, reason in [
        ("replica=3", "replica"),
        ("replicas=4", "replicas"),
        ("backup.enable=true", "enable"),
        ("backup.claim=archive", "either backup.archive or backup.claim"),
        ("exceptSeat=2", "needs stopped"),
        ("podSpec.volumes[0].name=a", "must not have volumes"),
    ]:
        refused(reason, *template, "--set", value)

    # The Job for a repair can be created from `helm template`, but must not become part of a release.
    repair = "repair.newClaim=true,repair.seat=2,repair.secret=key,repair.args={backup,restore,--before,81204007}"
    run(*kubectl, "create", "-f", "-", stdin=run(*template, "--set", repair, "--show-only", "templates/repair.yaml"))
    for release in ("orders", "bank"):
        run(*helm, "install", release, CHART, "-f", "all.json")
    refused("helm template", *helm, "upgrade", "orders", CHART, "-f", "all.json", "--set", repair)

    check_objects_of_releases(api)
    check_verification_replays(template)
    check_platform_values(api)


def check_objects_of_releases(api: ControlPlane) -> None:
    """Checks the pods, the selectors and the alerts of the releases `orders` and `bank`."""

    def pods(selector: dict[str, str]) -> set[str]:
        found = api.objects("pods").items()
        return {name for name, pod in found if selector.items() <= pod["metadata"]["labels"].items()}

    def spec(kind: str, name: str) -> Json:
        return json.loads(run("kubectl", "-n", "shop", "get", kind, name, "-o", "json"))["spec"]

    # Each of the two releases has eight pods: five nodes, the backup, a worker and the relay. One more is the Job's.
    wait_until("all pods exist", lambda: len(pods({})) == 2 * 8 + 1)

    # Each selector for nodes matches exactly the nodes of its own release.
    for release in ("orders", "bank"):
        nodes = {f"{release}-{seat}" for seat in range(1, 6)}
        assert {f"data-{node}" for node in nodes} <= api.objects("persistentvolumeclaims").keys()
        for selector in [
            spec("service", release)["selector"],
            spec("service", f"{release}-http")["selector"],
            spec("poddisruptionbudget", release)["selector"]["matchLabels"],
            spec("networkpolicy", release)["podSelector"]["matchLabels"],
            spec("podmonitor", f"{release}-node")["selector"]["matchLabels"],
        ]:
            assert pods(selector) == nodes, selector

    # The chart has the same alerts as packaging/prometheus.
    alerts = re.findall(r"alert: (\w+)", (SOURCES / "packaging/prometheus/alerts.yml").read_text())
    assert [rule["alert"] for group in spec("prometheusrule", "orders")["groups"] for rule in group["rules"]] == alerts


def check_verification_replays(template: tuple[str, ...]) -> None:
    """The CronJob that verifies the archive also replays it, unless it lacks the key for an encrypted archive."""

    def verification(*values: str) -> str:
        return run(*template, "--show-only", "templates/verify.yaml", *(f"--set={value}" for value in values))

    encrypted = "backup.args={--encrypt-to,age1x}"
    assert "--no-replay" not in verification()
    assert "--no-replay" in verification(encrypted)
    assert "--no-replay" not in verification(encrypted, "backup.verify.keySecret=key")


def check_platform_values(api: ControlPlane) -> None:
    """Installs a third release with `PLATFORM`, and checks that these values reach its pods and its other objects."""
    Path("platform.json").write_text(json.dumps(PLATFORM))
    release = ("stock", CHART, "-n", "shop", "-f", "all.json", "-f", "platform.json")
    run("helm", "install", *release)
    repair = run("helm", "template", *release, "--set=repair.args={version}", "--show-only", "templates/repair.yaml")
    run("kubectl", "create", "-f", "-", stdin=repair)
    run("kubectl", "-n", "shop", "create", "job", "stock-verify-now", "--from", "cronjob/stock-verify")

    def pods() -> list[Json]:
        return [pod for name, pod in api.objects("pods").items() if name.startswith("stock-")]

    wait_until("the eight pods and those of both Jobs exist", lambda: len(pods()) == 10)
    for pod in pods():
        spec = pod["spec"]
        (container,) = spec["containers"]
        labels = {"owner": "shop", "mesh": "off", "app.kubernetes.io/name": "quorate"}
        assert labels.items() <= pod["metadata"]["labels"].items(), pod
        assert "contact" in pod["metadata"]["annotations"], pod
        assert spec["schedulerName"] == "custom" and spec["terminationGracePeriodSeconds"] == 90, pod
        assert "runAsUser" not in spec["securityContext"] and "supplementalGroups" in spec["securityContext"], pod
        assert spec["initContainers"] and "podAntiAffinity" in spec["affinity"], pod
        assert container["imagePullPolicy"] == "Always" and not container["securityContext"]["readOnlyRootFilesystem"], pod
        assert "HTTPS_PROXY" in [variable["name"] for variable in container["env"]], pod
        assert "trust" in [mount["name"] for mount in container["volumeMounts"]], pod

    node = api.objects("pods")["stock-1"]["spec"]
    rules = node["affinity"]["podAntiAffinity"]["requiredDuringSchedulingIgnoredDuringExecution"]
    assert [rule["topologyKey"] for rule in rules] == ["rack", "kubernetes.io/hostname"]
    assert "labelSelector" in node["topologySpreadConstraints"][0]
    assert node["containers"][0]["livenessProbe"]["failureThreshold"] == 12
    service = api.objects("services")["stock-http"]
    assert service["spec"]["type"] == "NodePort" and {"balancer", "contact"} <= service["metadata"]["annotations"].keys()
    claim = api.objects("persistentvolumeclaims")["data-stock-1"]["metadata"]
    assert "snapshots" in claim["labels"] and "tier" in claim["annotations"]
    assert "trust" in api.objects("configmaps")


class Operator:
    """Runs the blocks of the manual in one shell, and forwards the admin port of one pod."""

    def __init__(self, host: Host) -> None:
        self.host = host
        self.values: Json = {}
        # The seat whose port is forwarded. `follow` also puts this number into each line `seat=1` of the manual.
        self.seat = 1
        # Like the shell of a person, this one goes on after a command has failed.
        self.shell = subprocess.Popen(["bash", "-u"], stdin=subprocess.PIPE, text=True, bufsize=1)
        threading.Thread(target=self.forward_port, daemon=True).start()

    def follow(self, title: str, fails: bool = False, edits: bool = True) -> None:
        """Runs the shell blocks of a section of the manual. With `fails`, each of them must fail.

        Unless `edits` is false, the section's YAML blocks are merged into values.yaml.
        """
        print(f"\n## {title}", flush=True)
        for language, text in manual_blocks()[title]:
            if language == "sh":
                # A debug build compiles slowly.
                text = text.replace("module deploy ", "module deploy --wait 4m --timeout 8m ")
                self.type(text.replace("seat=1\n", f"seat={self.seat}\n"), fails)
            elif edits:
                self.edit(text)

    def edit(self, yaml: str) -> None:
        """Merges a text into values.yaml. kubectl does that, because Python's library cannot read YAML."""
        old = json.dumps({"apiVersion": "v1", "kind": "Values", "values": self.values})
        patch = "values:\n" + textwrap.indent(yaml, "  ")
        new = run("kubectl", "patch", "--local", "-f", "-", "--type=merge", "-o", "json", "-p", patch, stdin=old)
        self.values = json.loads(new)["values"]
        self.values.setdefault("image", {})["repository"] = "localhost/quorate"
        Path("values.yaml").write_text(json.dumps(self.values))

    def type(self, script: str, fails: bool = False) -> None:
        """Types a script into the shell, and waits until it has ended. With `fails`, it must end with an error."""
        def is_done() -> bool:
            assert self.shell.poll() is None, f"the shell has ended: {script}"
            assert self.host.error is None, self.host.error
            return Path("done").exists()

        assert self.shell.stdin
        # The script goes on after a failed command. The trap stores that command's exit code in `ignored`.
        self.shell.stdin.write("ignored=0\ntrap 'ignored=$?' ERR\n")
        # The redirection keeps a command from reading the rest of the shell's input. At the end, the file `done`
        # appears. It holds 0 only if no command has failed.
        self.shell.stdin.write(f"{{ {script}\n}} < /dev/null\necho $(($? + ignored)) > code\nmv code done\n")
        wait_until(f"this has ended: {script}", is_done, 600)
        has_failed = int(Path("done").read_text()) != 0
        Path("done").unlink()
        assert has_failed == fails, f"{'failed' if has_failed else 'succeeded'}: {script}"

    def forward_port(self) -> None:
        """Stands in for `kubectl port-forward`, which would need a kubelet."""
        listener = socket.create_server(("127.0.0.1", ADMIN_PORT))
        while True:
            threading.Thread(target=self.forward, args=[listener.accept()[0]], daemon=True).start()

    def forward(self, outer: socket.socket) -> None:
        """Copies bytes between a connection and the pod, until either side closes."""
        with outer, contextlib.suppress(OSError):
            if not (pod := self.host.pod(f"orders-{self.seat}")):
                return
            with socket.create_connection((pod.address, ADMIN_PORT), timeout=5) as inner:
                while ready := select.select([outer, inner], [], [], 120)[0]:
                    if not (data := ready[0].recv(1 << 16)):
                        return
                    receiver = inner if ready[0] is outer else outer
                    receiver.sendall(data)


class Writer:
    """Sets one key after the other through the service for HTTP, and repeats each command until it is acknowledged."""

    def __init__(self, host: Host) -> None:
        self.host = host
        self.tls = ssl.create_default_context(cafile="orders/ca.crt")
        self.token = Path("orders/admin/token").read_text().strip()
        self.connection: http.client.HTTPConnection | None = None
        self.acknowledged = 0
        self.longest_wait = 0.0
        self.is_writing = True
        self.thread = threading.Thread(target=self.write, daemon=True)
        self.thread.start()

    def connect(self, address: str, name: str) -> ssl.SSLSocket:
        """Opens a TLS connection to the HTTP API of a pod, whose certificate must be valid for `name`."""
        return self.tls.wrap_socket(socket.create_connection((address, HTTP_PORT), timeout=10), server_hostname=name)

    def connect_to_any_pod(self) -> http.client.HTTPConnection:
        """Connects to a ready pod behind the service for HTTP. Raises IndexError while there is none."""
        connection = http.client.HTTPConnection("orders-http.shop.svc", HTTP_PORT)
        # This process cannot resolve the name of the service, so it opens the socket itself.
        connection.auto_open = False
        address = random.choice(self.host.services["orders-http"])
        connection.sock = self.connect(address, connection.host)
        return connection

    def post(self, path: str, body: Json, headers: dict[str, str]) -> Json:
        """Repeats a request until it succeeds, for up to two minutes. After a failure, picks any ready pod."""
        deadline = time.monotonic() + 120
        failure = ""
        while time.monotonic() < deadline:
            try:
                if not self.connection:
                    self.connection = self.connect_to_any_pod()
                all_headers = {"Authorization": f"Bearer {self.token}", **headers}
                self.connection.request("POST", path, json.dumps(body), all_headers)
                response = self.connection.getresponse()
                answer = response.read()
                if response.status == 200:
                    return json.loads(answer)
                failure = answer.decode()
            except (OSError, IndexError, http.client.HTTPException) as error:
                failure = repr(error)
            self.connection = None
            time.sleep(0.2)
        raise AssertionError(f"{path} {body}: {failure}")

    def write(self) -> None:
        while self.is_writing:
            began = time.monotonic()
            number = self.acknowledged
            self.post("/v1/call/set", {"key": f"k{number}", "value": str(number)}, {"Idempotency-Key": f"k{number}"})
            self.acknowledged += 1
            self.longest_wait = max(self.longest_wait, time.monotonic() - began)
            time.sleep(0.05)

    def wait_for_progress(self) -> None:
        goal = self.acknowledged + 20
        wait_until("the writer goes on", lambda: self.acknowledged >= goal or not self.thread.is_alive())
        assert self.thread.is_alive(), "the writer has given up"

    def stop(self) -> None:
        self.wait_for_progress()
        self.is_writing = False
        self.thread.join()
        print(f"{self.acknowledged} commands were acknowledged; the slowest took {self.longest_wait:.1f} s", flush=True)

    def check(self) -> None:
        """Checks that no acknowledged command was lost."""
        for number in range(self.acknowledged):
            assert self.post("/v1/query/get", {"key": f"k{number}"}, {}) == {"value": str(number)}, number


# The seats of a cluster with this many pods. They are also the ids of its first nodes.
def seats(pods: int) -> set[int]:
    return set(range(1, pods + 1))


def install(host: Host, pods: int, values: str | None = None, module: str = "kv") -> Operator:
    """Installs the release, forms its cluster and deploys a prebuilt module, as the manual says.

    `values` replaces those of the manual.
    """
    operator = Operator(host)
    operator.edit(f"replicas: {pods}\n{values or ''}")
    # If the caller has passed values, ignore the section's YAML blocks.
    operator.follow("Install", edits=values is None)
    # The private key of the certificate authority must not get into Kubernetes.
    assert "ca.key" not in Path("orders/secret.yaml").read_text()

    def first_pod_listens() -> bool:
        pod = host.pod("orders-1")
        return pod is not None and is_listening(pod.address)

    # Also stop waiting if the host has failed. The next step then shows its traceback.
    wait_until("the first pod listens", lambda: host.error or first_pod_listens())
    Path("orders.wasm").write_bytes((SOURCES / f"modules/prebuilt/{module}.wasm").read_bytes())
    operator.follow("Form the cluster")
    operator.follow("Functions for the shell")
    wait_for_members(host, seats(pods))
    return operator


def is_listening(address: str) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex((address, ADMIN_PORT)) == 0


def cli(*arguments: str) -> subprocess.CompletedProcess[str]:
    """Runs the CLI as the administrator, through the forwarded port. Does not check its exit code."""
    command = ["quorate", "--identity", "orders/admin", "--via", "127.0.0.1:7402", *arguments]
    return subprocess.run(command, text=True, capture_output=True, check=False)


def healthy_members(host: Host, pods: int) -> set[int] | None:
    """Returns the node ids of the members, if this many pods are ready and the cluster is healthy."""
    assert host.error is None, host.error
    if len(host.services.get("orders-http", [])) != pods:
        return None
    status = cli("cluster", "status", "-o", "json")
    if status.returncode != 0:
        return None
    return {int(node["node-id"]) for node in json.loads(status.stdout)["nodes"]}


def wait_for_members(host: Host, ids: set[int]) -> None:
    """Waits until all pods are ready, and the cluster is healthy and has these node ids, such as `{1, 1002, 3}`."""
    wait_until(f"the members are {ids}", lambda: healthy_members(host, len(ids)) == ids)


def wait_for_member_count(host: Host, count: int) -> None:
    """Like `wait_for_members`, but accepts any ids."""

    def has_count() -> bool:
        found = healthy_members(host, count)
        return found is not None and len(found) == count

    wait_until(f"the members are {count}", has_count)


def heals(host: Host, pods: int) -> None:
    """Each volume in turn is lost, and then each pod is restarted. Nobody tells the cluster."""
    operator = install(host, pods)
    writer = Writer(host)
    members = seats(pods)
    for seat in sorted(members):
        writer.wait_for_progress()
        began = time.monotonic()
        run("kubectl", "-n", "shop", "delete", "pvc", f"data-orders-{seat}", "--wait=false")
        run("kubectl", "-n", "shop", "delete", "pod", f"orders-{seat}")
        # The seat's next node replaces the old one.
        members.remove(seat)
        members.add(seat + SEAT_ID_STEP)
        wait_for_members(host, members)
        print(f"seat {seat} has healed in {time.monotonic() - began:.0f} s", flush=True)

    # A restart gives each pod a new address, but keeps its id.
    addresses = set(host.services["orders"])
    operator.type("kubectl -n shop rollout restart statefulset/orders\nkubectl -n shop rollout status statefulset/orders")
    wait_for_members(host, members)
    assert addresses.isdisjoint(host.services["orders"])

    writer.stop()
    writer.check()
    # `q` is the manual's shell function for the CLI.
    operator.type("q cluster hash\nq cluster status")
    assert not host.restarts, host.restarts


def changes(host: Host, pods: int) -> None:
    """Follows the sections of the manual for planned changes, during which the cluster keeps serving."""
    # The first deployment replaces the built-in module. The writer needs `kv`, which is allowed while there is no data.
    operator = install(host, pods, module="counter")
    operator.type(f"q module deploy {SOURCES}/modules/prebuilt/kv.wasm --timeout 5m")
    writer = Writer(host)

    def certificate() -> bytes | None:
        with writer.connect(min(host.services["orders-http"]), "localhost") as connection:
            return connection.getpeercert(binary_form=True)

    # The section "Call it" renews the certificates, which the nodes must load without a restart.
    old = certificate()
    operator.follow("Call it")
    wait_until("a node has its new certificate", lambda: certificate() != old)

    # A changed configuration replaces all pods.
    operator.edit("config: log.format = 'text'")
    addresses = set(host.services["orders"])
    operator.follow("Upgrade")
    assert addresses.isdisjoint(host.services["orders"])
    assert not host.restarts, host.restarts

    grow_and_shrink(host, pods, operator, writer)

    # Deployments and changes of access work through the forwarded port.
    operator.type(f"q module deploy {SOURCES}/modules/prebuilt/kv.wasm --timeout 5m\nq cluster hash")
    operator.type("q access add billing --out billing\nq access revoke billing --yes")
    writer.stop()
    writer.check()


def grow_and_shrink(host: Host, pods: int, operator: Operator, writer: Writer) -> None:
    """Grows from three pods to five, rolls that back with Helm, and shrinks. The first three pods keep running."""
    first_pods = [host.pod(f"orders-{seat}") for seat in (1, 2, 3)]
    # A release with five pods shrinks to three first.
    if pods == 5:
        operator.follow("Shrink")
        wait_for_members(host, seats(3))
    operator.follow("Grow")
    wait_for_member_count(host, 5)
    # The rollback only stops the two pods. "Shrink" then removes their nodes, and deletes their claims.
    operator.type("helm -n shop rollback orders")
    wait_until("two pods have stopped", lambda: len(host.services["orders"]) == 3)
    writer.wait_for_progress()
    operator.follow("Shrink")
    wait_for_members(host, seats(3))
    assert first_pods == [host.pod(f"orders-{seat}") for seat in (1, 2, 3)]
    assert host.api.objects("persistentvolumeclaims").keys() == {f"data-orders-{seat}" for seat in (1, 2, 3)}


def survives(host: Host, pods: int) -> None:
    """Follows the sections of the manual for emergencies in which a majority is left."""
    # A claim can be enlarged only if its storage class allows that.
    default = {"storageclass.kubernetes.io/is-default-class": "true"}
    head = {"apiVersion": "storage.k8s.io/v1", "kind": "StorageClass", "metadata": {"name": "growing", "annotations": default}}
    create({**head, "provisioner": "example.com/none", "allowVolumeExpansion": True})
    operator = install(host, pods)
    writer = Writer(host)

    survive_wrong_configuration(host, pods, operator, writer)
    survive_dead_host(host, pods, operator)
    enlarge_volumes(host, pods, operator)

    writer.stop()
    writer.check()


def running_pod(host: Host, seat: int) -> Pod:
    pod = host.pod(f"orders-{seat}")
    assert pod, seat
    return pod


def survive_wrong_configuration(host: Host, pods: int, operator: Operator, writer: Writer) -> None:
    # The rollout of a wrong configuration begins with the last pod, and halts there. The first pod keeps the old
    # configuration, even if its container restarts.
    operator.edit("config: no.such.key = 1")
    operator.type("apply")
    wait_until("the last pod fails", lambda: any(reason.startswith(f"orders-{pods} ") for reason in host.restarts))
    first = running_pod(host, 1)
    first.crash()
    wait_until("the first pod restarts", lambda: any(reason.startswith("orders-1 ") for reason in host.restarts))
    wait_until("it is ready again", lambda: is_listening(first.address) and first.status == ("Running", True))
    writer.wait_for_progress()

    # While the last pod is down, the steps for a lost volume must refuse to delete the claim of another pod.
    claims = dict(host.claims)
    operator.follow("A lost volume", fails=True)
    assert host.claims == claims
    operator.edit("config: log.format = 'text'")
    operator.follow("A wrong configuration")
    wait_for_members(host, seats(pods))


def survive_dead_host(host: Host, pods: int, operator: Operator) -> None:
    """A pod on a dead host cannot be deleted. After the steps of the manual, it comes back with its data."""
    dead = running_pod(host, 2)
    dead.is_dead = True
    dead.crash()
    # The other pods have no Node. Bind this one to a Node without a kubelet, so that nobody confirms its deletion.
    create({"kind": "Node", "metadata": {"name": "dead"}})
    create({"kind": "Binding", "metadata": {"name": "orders-2"}, "target": {"kind": "Node", "name": "dead"}})
    operator.type("kubectl -n shop delete pod orders-2 --timeout 5s", fails=True)
    operator.follow("A dead host")
    wait_for_members(host, seats(pods))


def enlarge_volumes(host: Host, pods: int, operator: Operator) -> None:
    """The claims grow while the pods run, and a replaced claim has the new size too."""
    bind_claims(host.api)
    addresses = set(host.services["orders"])
    operator.follow("Enlarge the volumes")
    operator.type("kubectl -n shop rollout status statefulset/orders")
    assert addresses == set(host.services["orders"])
    operator.follow("A lost volume")
    # That section has replaced the volume of seat 2.
    wait_for_members(host, seats(pods) - {2} | {2 + SEAT_ID_STEP})
    specs = [claim["spec"] for claim in host.api.objects("persistentvolumeclaims").values()]
    assert [spec["resources"]["requests"]["storage"] for spec in specs] == ["40Gi"] * pods


def bind_claims(api: ControlPlane) -> None:
    """Creates a PersistentVolume for each claim, because only a bound claim can be enlarged."""
    for name, claim in api.objects("persistentvolumeclaims").items():
        spec = {
            "accessModes": claim["spec"]["accessModes"],
            "capacity": claim["spec"]["resources"]["requests"],
            "storageClassName": claim["spec"]["storageClassName"],
            "claimRef": {"namespace": "shop", "name": name},
            "csi": {"driver": "none.example.com", "volumeHandle": name},
        }
        create({"kind": "PersistentVolume", "metadata": {"name": name}, "spec": spec})
    run("kubectl", "-n", "shop", "wait", "--for=jsonpath={.status.phase}=Bound", "pvc", "--all", "--timeout=2m")


def back_up(operator: Operator, writer: Writer) -> Path:
    """Starts a backup to a volume, stops the writer, and waits until the archive has all commands. Returns the archive."""
    spec = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}
    create({"kind": "PersistentVolumeClaim", "metadata": {"name": "orders-archive"}, "spec": spec})
    operator.follow("Back up")
    wait_until("the backup copies the log", lambda: any(Path("volumes").glob("*/archive/*/log/*")))
    writer.stop()
    archive = operator.host.claims["orders-archive"] / "archive"
    wait_for_archive(archive, f"k{writer.acknowledged - 1}")
    return archive


def wait_for_archive(archive: Path, key: str, *options: str) -> None:
    """Waits until the archive has a value of this key."""
    history = ("backup", "history", "values", key, "--from", str(archive), *options)
    wait_until(f"the archive has {key}", lambda: '"value"' in cli(*history).stdout)


def lose_most_volumes(pods: int, survivor: int = 1) -> None:
    """Deletes the claims and pods of two of three seats, or of three of five. The seat `survivor` keeps its data."""
    majority = pods // 2 + 1
    other_seats = sorted(seats(pods) - {survivor})
    lost = [f"orders-{seat}" for seat in other_seats[-majority:]]
    run("kubectl", "-n", "shop", "delete", "pvc", *(f"data-{pod}" for pod in lost))
    run("kubectl", "-n", "shop", "delete", "pod", *lost)


def repairs(host: Host, pods: int) -> None:
    """Follows the sections of the manual for `quorate repair`. Each brings back every acknowledged command."""
    operator = install(host, pods)
    writer = Writer(host)
    back_up(operator, writer)

    def start_repaired_node() -> None:
        operator.follow("Start the repaired node")
        wait_for_member_count(host, pods)
        writer.check()

    lose_most_volumes(pods)
    operator.follow("Most volumes are lost")
    start_repaired_node()

    # If the last step is repeated, it deletes nothing.
    claims = dict(host.claims)
    _, last_step = manual_blocks()["Start the repaired node"][-1]
    operator.type(last_step, fails=True)
    assert host.claims == claims

    # From here on, the archive is in another zone than the nodes, so no pod can mount both.
    host.zones = {"orders-archive": "north"} | {f"data-orders-{seat}": "south" for seat in seats(pods)}
    operator.follow("Repair")
    wait_for_member_count(host, pods)

    # This time the last seat has the data.
    operator.seat = pods
    lose_most_volumes(pods, survivor=pods)

    # The usual Job for a repair mounts a node's volume and the archive, so it stays pending. The operator interrupts
    # the wait, leaves the Job behind, and takes the steps for several zones.
    _, usual = manual_blocks()["Most volumes are lost"][0]
    usual = usual.replace("seat=1\n", f"seat={pods}\n")
    operator.type(f"({usual}) &")
    wait_until("the Job has a pod", lambda: any(name.startswith("orders-repair-") for name in host.api.objects("pods")))
    # This stands for Ctrl-C. `$!` is the script in the background, which must end with an error.
    operator.type("kill $! && ! wait $!")
    operator.follow("Volumes in several zones")
    start_repaired_node()


def digests(volumes: list[Path]) -> dict[Path, str]:
    """Returns the hash of each file in these volumes."""
    found = {}
    for path in (path for volume in volumes for path in volume.rglob("*") if path.is_file()):
        with path.open("rb") as file:
            found[path] = hashlib.file_digest(file, "sha256").hexdigest()
    return found


def metric(host: Host, name: str) -> float | None:
    """Returns a metric of the first node, if that has it."""
    pod = host.pod("orders-1")
    assert pod
    with urllib.request.urlopen(f"http://{pod.address}:{METRICS_PORT}/metrics", timeout=10) as response:
        found = re.search(rf"^{name} (\S+)$", response.read().decode(), re.MULTILINE)
    return float(found[1]) if found else None


def damage_snapshots(archive: Path) -> dict[Path, bytes]:
    """Damages all large files, and returns their original contents. Each snapshot is large, as it has the module."""
    large_files = (path for path in archive.rglob("*") if path.is_file() and path.stat().st_size > 20_000)
    originals = {path: path.read_bytes() for path in large_files}
    assert originals
    for path, content in originals.items():
        path.write_bytes(content[:300] + b"XXXX" + content[304:])
    return originals


def restores(host: Host, pods: int) -> None:
    """Verifies and restores an archive, first while it is damaged. The old volumes stay until the last step."""
    operator = install(host, pods)
    writer = Writer(host)
    archive = back_up(operator, writer)
    old_volumes = [host.claims[f"data-orders-{seat}"] for seat in seats(pods)]
    operator.follow("Verify the backup")
    wait_until("the nodes know that it has passed", lambda: metric(host, "quorate_backup_verified") == 1)

    originals = damage_snapshots(archive)
    operator.follow("Verify the backup", fails=True)
    wait_until("the nodes know that it has failed", lambda: metric(host, "quorate_backup_problem") == 1)

    # The restore fails. Nothing deletes or changes the old volumes, and their cluster starts again.
    operator.type("stop")
    before = digests(old_volumes)
    assert before
    operator.follow("Restore a backup", fails=True)
    (log,) = host.logs.glob("orders-repair-*")
    assert "error[archive-damaged]" in log.read_text()
    # This step refuses to delete anything, both now and while the old cluster runs again.
    operator.follow("Delete the old claims", fails=True)
    assert digests(old_volumes) == before
    operator.type("apply")
    wait_for_members(host, seats(pods))
    operator.follow("Delete the old claims", fails=True)
    writer.check()

    # With a sound archive, the same steps lead to a new cluster.
    operator.type("stop")
    before = digests(old_volumes)
    for path, content in originals.items():
        if path.exists():
            path.write_bytes(content)
    operator.follow("Restore a backup")
    operator.follow("Switch to the new claims")
    wait_for_member_count(host, pods)
    writer.check()
    assert digests(old_volumes) == before

    # A restore writes to a new set of claims, a *generation*, here 2. Switch back to 1, which has the old cluster.
    # Then switch to generation 2 again, and delete the old claims.
    operator.edit("storage: {generation: 1}")
    operator.follow("Switch to the new claims", edits=False)
    wait_for_members(host, seats(pods))
    writer.check()
    operator.follow("Switch to the new claims")
    wait_for_member_count(host, pods)
    operator.follow("Delete the old claims")
    left = host.api.objects("persistentvolumeclaims").keys()
    assert left == {"orders-archive"} | {f"data-2-orders-{seat}" for seat in seats(pods)}, left
    writer.check()
    restores_with_key(operator, archive)


def restores_with_key(operator: Operator, archive: Path) -> None:
    """The backup follows the restored cluster. Once it encrypts, the Jobs get the private key from a Secret."""
    run("age-keygen", "-o", "archive.key")
    public_key = run("age-keygen", "-y", "archive.key").strip()
    run("kubectl", "-n", "shop", "create", "secret", "generic", "archive-key", "--from-file=key=archive.key")
    operator.edit(json.dumps({"backup": {"args": ["--encrypt-to", public_key], "verify": {"keySecret": "archive-key"}}}))
    operator.type("apply && kubectl -n shop rollout status deployment/orders-backup && q call set key=secret value=1")
    wait_for_archive(archive, "secret", "--key", "archive.key")
    operator.follow("Verify the backup")

    # The first restore has written to the claims of generation 2, so this one takes generation 3. It fails unless
    # `--key` names the private key. That flag is inserted after `$config`, the last argument in the manual's command.
    _, restore = manual_blocks()["Restore a backup"][0]
    restore = restore.replace("generation=2", "generation=3,repair.secret=archive-key")
    operator.type(restore, fails=True)
    operator.type(restore.replace("$config", "$config,--key,/etc/quorate/repair/key"))


def upgrades(host: Host, pods: int) -> None:
    """Upgrades an installation that has the chart of Quorate's last release. Both charts run the same image."""
    commits = SOURCES.glob("tests/releases/*/commit")
    last = max(commits, key=lambda file: [int(number) for number in file.parent.name.split(".")])
    commit = last.read_text().strip()
    Path("old").mkdir()
    run("git", "-C", SOURCES, "archive", "--output", Path("old.tar").absolute(), commit, "packaging")
    run("tar", "-xf", "old.tar", "-C", "old")
    # The manual's commands find the chart through this link. It leads to the old chart only for the installation.
    packaging = Path("packaging")
    packaging.unlink()
    packaging.symlink_to("old/packaging")
    version = run("quorate", "--version").split()[1]
    operator = install(host, pods, values=f"image: {{tag: '{version}'}}")
    writer = Writer(host)
    claims = dict(host.claims)
    packaging.unlink()
    packaging.symlink_to(SOURCES / "packaging")

    # With --reuse-values, the chart gets none of its new defaults.
    addresses = set(host.services["orders"])
    operator.edit("config: log.format = 'json'")
    operator.type("apply --reuse-values && kubectl -n shop rollout status statefulset/orders")
    wait_for_members(host, seats(pods))
    assert addresses.isdisjoint(host.services["orders"])
    operator.follow("Upgrade")
    assert host.claims == claims and not host.restarts, host.restarts
    writer.stop()

    # After a repair, the other pods join by themselves only if the chart's value `seatsOnly` is set. This release was
    # installed without it, so the operator must admit them by opening their seats.
    lose_most_volumes(pods)
    operator.follow("Most volumes are lost")
    operator.follow("Start the repaired node")
    operator.follow("Open the other seats")
    wait_for_member_count(host, pods)
    writer.check()


SCENARIOS: dict[str, Callable[[Host, int], None]] = {
    scenario.__name__: scenario for scenario in (heals, changes, survives, repairs, restores, upgrades)
}


def run_inside(arguments: argparse.Namespace) -> None:
    """Runs as process 1 of the new namespaces, so all other processes end with it."""
    logs = Path("logs").absolute()
    logs.mkdir()
    run("ip", "link", "set", "lo", "up")
    api = ControlPlane(logs)
    if arguments.scenario == "accepts":
        return accepts(api)
    host = Host(api, arguments.image, logs, arguments.cgroup)
    try:
        SCENARIOS[arguments.scenario](host, arguments.pods)
    except BaseException:
        for log in sorted(logs.glob("orders-*")):
            print(f"\n{log.name}:", *log.read_text().splitlines()[-15:], sep="\n")
        raise
    finally:
        host.close()


def run_outside(arguments: argparse.Namespace, directory: Path) -> int:
    """Prepares the directory and the image, and runs this script again in new namespaces. Returns its exit code."""
    (directory / "bin").mkdir(parents=True)
    (directory / "bin/quorate").symlink_to(arguments.quorate)
    (directory / "packaging").symlink_to(SOURCES / "packaging")
    image = arguments.image
    if not image and arguments.scenario != "accepts":
        version = run(arguments.quorate, "--version").split()[1]
        image = run("env", "COMPRESSION_LEVEL=1", SOURCES / "packaging/image/build", arguments.quorate, version, directory).strip()

    cgroup = f"quorate-test-{os.getpid()}"
    unshare = ["unshare", "--net", "--pid", "--fork", "--kill-child", "--mount-proc"]
    script = [sys.executable, "-B", __file__, arguments.scenario, arguments.quorate, f"--image={image}", f"--cgroup=/{cgroup}"]
    script.append(f"--pods={arguments.pods}")
    # No proxy, identity or Kubernetes cluster of the user may reach the test.
    environment = {"PATH": f"{directory}/bin:{os.environ['PATH']}", "HOME": str(directory), "TMPDIR": str(directory)}
    try:
        return subprocess.run([*unshare, *script], cwd=directory, env=environment, check=False).returncode
    finally:
        # Remove the containers' cgroups, which outlive the namespaces.
        cgroups = Path("/sys/fs/cgroup")
        for top in [*cgroups.glob(cgroup), *cgroups.glob(f"*/{cgroup}")]:
            for path, _, _ in os.walk(top, topdown=False):
                os.rmdir(path)


def main() -> None:
    def path(text: str) -> Path:
        return Path(text).absolute()

    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("scenario", choices=["accepts", *SCENARIOS])
    parser.add_argument("quorate", type=path)
    parser.add_argument("--pods", type=int, choices=[3, 5], default=3, help="the number of nodes at the start")
    parser.add_argument("--image", type=path, help="from packaging/image/build; by default it is built from QUORATE")
    parser.add_argument("--directory", type=path, help="keep the files and logs in this new directory")
    parser.add_argument("--cgroup", help=argparse.SUPPRESS)
    arguments = parser.parse_args()
    # Only `run_outside` passes this option.
    if arguments.cgroup:
        return run_inside(arguments)
    with tempfile.TemporaryDirectory(prefix="quorate-kubernetes-") as temporary:
        sys.exit(run_outside(arguments, arguments.directory or Path(temporary)))


if __name__ == "__main__":
    main()
