"""Tests packaging/helm with a real control plane, and follows docs/run/kubernetes.md.

    soak.py SCENARIO QUORATE [--image TAR] [--directory DIR]

Each scenario is a function of the same name. `accepts` needs only the API server (control_plane.py). `heals`, `changes`
and `recovers` also run the pods (host.py), while a client writes. The release is `orders`, in the namespace `shop`.

Needs root. The script starts itself again in namespaces of its own, whose network leads nowhere.
"""

import argparse
import contextlib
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
import threading
import time
from collections.abc import Callable
from pathlib import Path

from control_plane import ControlPlane, Json, run, wait_until
from host import Host

SOURCES = Path(__file__).resolve().parents[4]
# Each pod holds a *seat*, a stable position in the cluster. With a new volume, its node gets a new id: seat 2 has the
# ids 2, 1002, 2002 and so on.
SEAT_ID_STEP = 1000
CHART = "packaging/helm"
ADMIN_PORT = 7402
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
    "worker": {"enabled": True, "args": ["work", "mails", "--jobs", 4]},
    "relay": {"enabled": True, "identities": ["orders-client", "bank-client"]},
    "networkPolicy": {"enabled": True},
    "monitoring": {"podMonitor": True, "rules": True, "labels": {"prometheus": "main"}},
}


def refused(reason: str, *command: str, stdin: str = "") -> None:
    """Runs a command, which must fail with `reason` in its standard error."""
    done = subprocess.run(command, input=stdin, text=True, capture_output=True, check=False)
    assert done.returncode != 0 and reason in done.stderr, f"{command}: {done.stdout}{done.stderr}"


def define_kind(kind: str) -> None:
    """Lets the API server store a kind of the Prometheus Operator, with any content."""
    group = "monitoring.coreos.com"
    plural = f"{kind.lower()}s"
    schema = {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}
    versions = [{"name": "v1", "served": True, "storage": True, "schema": schema}]
    spec = {"group": group, "scope": "Namespaced", "names": {"kind": kind, "plural": plural}, "versions": versions}
    head = {"apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition"}
    run("kubectl", "create", "-f", "-", stdin=json.dumps({**head, "metadata": {"name": f"{plural}.{group}"}, "spec": spec}))


def accepts(api: ControlPlane) -> None:
    """Two releases with all parts get their pods in a namespace that enforces `restricted`."""
    kubectl = ("kubectl", "-n", "shop")
    helm = ("helm", "-n", "shop")

    # Prepare the namespace, and check that it really enforces the policy.
    define_kind("PodMonitor")
    define_kind("PrometheusRule")
    run("kubectl", "create", "priorityclass", "database", "--value=1000")
    run("kubectl", "create", "namespace", "shop")
    run("kubectl", "label", "namespace", "shop", "pod-security.kubernetes.io/enforce=restricted")
    run("kubectl", "wait", "--for=condition=established", "crd", "--all")
    wait_until("the namespace has its account", lambda: api.objects("serviceaccounts"))
    refused("violates PodSecurity", *kubectl, "run", "unrestricted", "--image=localhost/quorate")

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
    ]:
        refused(reason, *template, "--set", value)

    # The Job for a repair can be created from `helm template`, but must not become part of a release.
    repair = "repair.newClaim=true,repair.seat=2,repair.secret=key,repair.args={backup,restore,--before,81204007}"
    run(*kubectl, "create", "-f", "-", stdin=run(*template, "--set", repair, "--show-only", "templates/repair.yaml"))
    for release in ("orders", "bank"):
        run(*helm, "install", release, CHART, "-f", "all.json")
    refused("helm template", *helm, "upgrade", "orders", CHART, "-f", "all.json", "--set", repair)

    def pods(selector: dict[str, str]) -> set[str]:
        found = api.objects("pods").items()
        return {name for name, pod in found if selector.items() <= pod["metadata"]["labels"].items()}

    def spec(kind: str, name: str) -> Json:
        return json.loads(run(*kubectl, "get", kind, name, "-o", "json"))["spec"]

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


class Operator:
    """Runs the blocks of the manual in one shell, and forwards the admin port of the first pod."""

    def __init__(self, host: Host) -> None:
        self.host = host
        self.page = (SOURCES / "docs/run/kubernetes.md").read_text()
        self.shell = subprocess.Popen(["bash", "-euo", "pipefail"], stdin=subprocess.PIPE, text=True, bufsize=1)
        threading.Thread(target=self.forward_port, daemon=True).start()

    def follow(self, title: str) -> None:
        """Runs the shell blocks of a section of the manual."""
        section = self.page.split(f"\n## {title}\n")[1].split("\n## ")[0]
        blocks = re.findall(r"```sh\n(.*?)```", section, re.DOTALL)
        assert blocks, title
        print(f"\n## {title}", flush=True)
        self.type("".join(blocks))

    def type(self, script: str) -> None:
        """Types a script into the shell, and waits until it has ended."""
        def is_done() -> bool:
            assert self.shell.poll() is None, f"failed: {script}"
            assert self.host.error is None, self.host.error
            return Path("done").exists()

        assert self.shell.stdin
        # The redirection keeps a command from reading the rest of the shell's input.
        self.shell.stdin.write(f"{{ {script}\n}} < /dev/null\ntouch done\n")
        wait_until(f"this has ended: {script}", is_done, 600)
        Path("done").unlink()

    def forward_port(self) -> None:
        """Stands in for `kubectl port-forward`, which would need a kubelet."""
        listener = socket.create_server(("127.0.0.1", ADMIN_PORT))
        while True:
            threading.Thread(target=self.forward, args=[listener.accept()[0]], daemon=True).start()

    def forward(self, outer: socket.socket) -> None:
        """Copies bytes between a connection and the first pod, until either side closes."""
        with outer, contextlib.suppress(OSError):
            if not (pod := self.host.pod("orders-1")):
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

    def post(self, path: str, body: Json, headers: dict[str, str]) -> Json:
        """Repeats a request until it succeeds, for up to two minutes. After a failure, picks any ready pod."""
        deadline = time.monotonic() + 120
        failure = ""
        while time.monotonic() < deadline:
            try:
                if not self.connection:
                    self.connection = http.client.HTTPConnection("orders-http.shop.svc", HTTP_PORT)
                    # This process cannot resolve the name of the service, so it opens the socket itself.
                    self.connection.auto_open = False
                    # Raises IndexError while no pod is ready.
                    address = random.choice(self.host.services["orders-http"])
                    self.connection.sock = self.connect(address, self.connection.host)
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


def install(host: Host) -> Operator:
    """Installs the release and forms its cluster, as the manual says."""
    operator = Operator(host)
    Path("values.yaml").write_text("storage: {size: 1Gi}\n")
    operator.follow("Install")
    assert "ca.key" not in Path("orders/secret.yaml").read_text()

    def first_pod_listens() -> bool:
        pod = host.pod("orders-1")
        return pod is not None and is_listening(pod.address)

    # Also stop waiting if the host has failed. The next step then shows its traceback.
    wait_until("the first pod listens", lambda: host.error or first_pod_listens())
    operator.follow("Form the cluster")
    wait_for_members(host, {1, 2, 3})
    return operator


def is_listening(address: str) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex((address, ADMIN_PORT)) == 0


def cli(*arguments: str) -> subprocess.CompletedProcess[str]:
    """Runs the CLI as the administrator, through the forwarded port. Does not check its exit code."""
    command = ["quorate", "--identity", "orders/admin", "--via", "127.0.0.1:7402", *arguments]
    return subprocess.run(command, text=True, capture_output=True, check=False)


def wait_for_members(host: Host, ids: set[int] | int) -> None:
    """Waits until all pods are ready, and the cluster is healthy. `ids` has the node ids, or only their number."""
    count = ids if isinstance(ids, int) else len(ids)

    def is_healthy() -> bool:
        assert host.error is None, host.error
        if len(host.services.get("orders-http", [])) != count:
            return False
        status = cli("cluster", "status", "-o", "json")
        if status.returncode != 0:
            return False
        found = {int(node["node-id"]) for node in json.loads(status.stdout)["nodes"]}
        return len(found) == ids if isinstance(ids, int) else found == ids

    wait_until(f"the members are {ids}", is_healthy)


def heals(host: Host) -> None:
    """Each volume in turn is lost, and then each pod is restarted. Nobody tells the cluster."""
    operator = install(host)
    writer = Writer(host)
    members = {1, 2, 3}
    for seat in (1, 2, 3):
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


def changes(host: Host) -> None:
    """Follows the sections of the manual during which the cluster keeps serving."""
    operator = install(host)
    writer = Writer(host)

    def certificate() -> bytes | None:
        with writer.connect(min(host.services["orders-http"]), "localhost") as connection:
            return connection.getpeercert(binary_form=True)

    # This section renews the certificates, which the nodes must load without a restart.
    old = certificate()
    operator.follow("Call it")
    wait_until("a node has its new certificate", lambda: certificate() != old)

    operator.follow("A lost volume")
    wait_for_members(host, {1, 1002, 3})

    # A changed configuration replaces all pods.
    operator.type("""echo 'config: "log.format = \\"json\\""' >> values.yaml""")
    addresses = set(host.services["orders"])
    operator.follow("Upgrade")
    assert addresses.isdisjoint(host.services["orders"])

    operator.follow("Grow")
    wait_for_members(host, {1, 1002, 3, 1004, 1005})
    assert not host.restarts, host.restarts
    operator.follow("Shrink")
    wait_for_members(host, {1, 1002, 3})

    # Deployments and changes of access work through the forwarded port.
    operator.type(f"q module deploy {SOURCES}/modules/prebuilt/kv.wasm --timeout 5m\nq cluster hash")
    operator.type("q access add billing --out billing\nq access revoke billing --yes")
    writer.stop()
    writer.check()


def recovers(host: Host) -> None:
    """Follows the sections of the manual for which the cluster stops."""
    operator = install(host)
    writer = Writer(host)

    # Start a backup to a volume, and wait until it has all commands.
    spec = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}
    claim = {"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": "orders-archive"}, "spec": spec}
    run("kubectl", "-n", "shop", "create", "-f", "-", stdin=json.dumps(claim))
    operator.follow("Back up")
    wait_until("the backup copies the log", lambda: any(Path("volumes").glob("*/archive/*/log/*")))
    writer.stop()

    def is_in_archive() -> bool:
        archive = str(host.claims["orders-archive"] / "archive")
        return '"value"' in cli("backup", "history", "values", f"k{writer.acknowledged - 1}", "--from", archive).stdout

    wait_until("the archive has the last command", is_in_archive)

    # Both kinds of repair bring back every acknowledged command.
    operator.follow("Repair")
    for title in ("Most volumes are lost", "Restore a backup"):
        operator.follow(title)
        operator.follow("Open the other seats")
        wait_for_members(host, 3)
        writer.check()


SCENARIOS: dict[str, Callable[[Host], None]] = {"heals": heals, "changes": changes, "recovers": recovers}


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
        SCENARIOS[arguments.scenario](host)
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
