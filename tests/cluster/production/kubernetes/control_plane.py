"""Starts the control plane of Kubernetes for soak.py: etcd, the API server and the controller manager.

They listen on the loopback address of the test's own network namespace. There is no scheduler and no kubelet:
host.py runs the pods. This file also has the helpers for processes that the other two use.
"""

import json
import os
import secrets
import ssl
import subprocess
import time
import urllib.request
from collections.abc import Callable
from pathlib import Path
from typing import Any

Json = Any
SERVER = "https://127.0.0.1:6443"


def run(*command: str | Path, stdin: str = "") -> str:
    """Returns the output of a command, which must succeed."""
    done = subprocess.run(command, input=stdin, text=True, capture_output=True, check=False)
    assert done.returncode == 0, f"{command}: {done.stdout}{done.stderr}"
    return done.stdout


def start(log: Path, *command: str | Path) -> subprocess.Popen[bytes]:
    """Starts a process in the background, and appends its output to `log`."""
    with log.open("ab") as file:
        return subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=file, stderr=file)


def wait_until(what: str, condition: Callable[[], object], seconds: float = 300) -> None:
    deadline = time.monotonic() + seconds
    while not condition():
        assert time.monotonic() < deadline, f"timed out waiting until {what}"
        time.sleep(0.5)


class ControlPlane:
    """A running control plane, and a client of its API.

    It sets KUBECONFIG, so kubectl and helm find it. Its processes end with the test's PID namespace.
    """

    def __init__(self, logs: Path) -> None:
        files = Path("control-plane").absolute()
        files.mkdir()

        # One key serves for TLS and for service accounts. One token makes its holder an administrator.
        self.token = secrets.token_hex()
        key = files / "tls.key"
        certificate = files / "tls.crt"
        subject = ["-subj", "/CN=kubernetes", "-addext", "subjectAltName=IP:127.0.0.1"]
        run("openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", *subject, "-keyout", key, "-out", certificate)
        self.tls = ssl.create_default_context(cafile=certificate)
        (files / "tokens").write_text(f"{self.token},admin,admin,system:masters\n")

        config = files / "kubeconfig"
        os.environ["KUBECONFIG"] = str(config)
        run("kubectl", "config", "set-cluster", "test", "--server", SERVER, "--certificate-authority", certificate)
        run("kubectl", "config", "set-credentials", "admin", "--token", self.token)
        run("kubectl", "config", "set-context", "test", "--cluster", "test", "--user", "admin")
        run("kubectl", "config", "use-context", "test")

        start(logs / "etcd", "etcd", "--data-dir", files / "etcd", "--unsafe-no-fsync")
        start(
            logs / "api-server",
            "kube-apiserver",
            "--etcd-servers=http://127.0.0.1:2379",
            "--bind-address=127.0.0.1",
            "--advertise-address=127.0.0.1",
            "--endpoint-reconciler-type=none",
            "--service-cluster-ip-range=10.96.0.0/24",
            f"--tls-cert-file={certificate}",
            f"--tls-private-key-file={key}",
            f"--token-auth-file={files / 'tokens'}",
            f"--service-account-issuer={SERVER}",
            f"--service-account-key-file={key}",
            f"--service-account-signing-key-file={key}",
        )
        wait_until("the API server is ready", self.is_ready)

        # The controllers create the pods of StatefulSets, Deployments and Jobs.
        options = [f"--kubeconfig={config}", "--leader-elect=false", "--secure-port=0"]
        start(logs / "controllers", "kube-controller-manager", *options, f"--flex-volume-plugin-dir={files}/plugins")

    def is_ready(self) -> bool:
        try:
            return self.request("/readyz") == b"ok"
        except OSError:
            return False

    def request(self, path: str, patch: Json = None) -> bytes:
        """Gets a path of the API, or applies a strategic merge patch to it. Returns the body of the response."""
        headers = {"Authorization": f"Bearer {self.token}", "Content-Type": "application/strategic-merge-patch+json"}
        method = "PATCH" if patch else "GET"
        body = json.dumps(patch).encode() if patch else None
        request = urllib.request.Request(SERVER + path, body, headers, method=method)
        with urllib.request.urlopen(request, timeout=60, context=self.tls) as response:
            return bytes(response.read())

    def objects(self, kind: str) -> dict[str, Json]:
        """Returns the objects of a kind in the namespace `shop`, by their names."""
        items = json.loads(self.request(f"/api/v1/namespaces/shop/{kind}"))["items"]
        return {item["metadata"]["name"]: item for item in items}
