"""etcd, the API server and the controller manager, on the loopback interface of the test's network namespace."""

import contextlib
import json
import os
import secrets
import signal
import ssl
import urllib.request
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from harness.process import run, service

SERVER = "https://127.0.0.1:6443"
# There are no nodes, whose controllers would remove the pods.
CONTROLLERS = "statefulset,disruption,job,cronjob,serviceaccount,garbagecollector,pvc-protection"

Object = dict[str, Any]


class Api:
    """A client of the API server with all rights."""

    def __init__(self, token: str, authority: Path) -> None:
        self._token, self._authority = token, authority

    def call(self, method: str, path: str, body: Object | None = None) -> Object:
        kind = "application/merge-patch+json" if method == "PATCH" else "application/json"
        headers = {"Authorization": f"Bearer {self._token}", "Content-Type": kind}
        request = urllib.request.Request(SERVER + path, json.dumps(body).encode() if body else None, headers)
        request.method = method
        tls = urllib.request.HTTPSHandler(context=ssl.create_default_context(cafile=self._authority))
        with urllib.request.build_opener(urllib.request.ProxyHandler({}), tls).open(request, timeout=30) as response:
            found: Object = json.load(response)
        return found

    def is_up(self) -> bool:
        with contextlib.suppress(OSError):
            return bool(self.call("GET", "/api/v1/namespaces/default"))
        return False


@contextlib.contextmanager
def started(folder: Path) -> Iterator[Api]:
    """Also points kubectl and helm to it."""
    token, key, authority = secrets.token_hex(), folder / "accounts.key", folder / "tls/apiserver.crt"
    (folder / "tokens.csv").write_text(f"{token},admin,1,system:masters\n")
    run(["openssl", "genrsa", "-out", key, "2048"])
    configuration = {
        "apiVersion": "v1",
        "kind": "Config",
        "current-context": "test",
        "clusters": [{"name": "test", "cluster": {"server": SERVER, "certificate-authority": str(authority)}}],
        "users": [{"name": "test", "user": {"token": token}}],
        "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test", "namespace": "shop"}}],
    }
    (folder / "kubeconfig").write_text(json.dumps(configuration))
    (folder / "kubeconfig").chmod(0o600)
    os.environ.update(KUBECONFIG=str(folder / "kubeconfig"), HOME=str(folder), NO_PROXY="127.0.0.1")
    server = [
        "kube-apiserver",
        "--etcd-servers=http://127.0.0.1:2379",
        "--bind-address=127.0.0.1",
        "--advertise-address=10.7.0.1",
        "--service-cluster-ip-range=10.8.0.0/24",
        f"--cert-dir={authority.parent}",
        f"--token-auth-file={folder}/tokens.csv",
        f"--service-account-key-file={key}",
        f"--service-account-signing-key-file={key}",
        f"--service-account-issuer={SERVER}",
    ]
    controllers = ["kube-controller-manager", f"--kubeconfig={folder}/kubeconfig", f"--controllers={CONTROLLERS}"]
    controllers += ["--leader-elect=false", "--secure-port=0"]
    api = Api(token, authority)
    with (
        service(["etcd", "--unsafe-no-fsync"], log=folder / "etcd.log", ready=lambda: True),
        service(server, log=folder / "api.log", ready=api.is_up, stop_signal=signal.SIGKILL),
        service(controllers, log=folder / "controllers.log", ready=lambda: True),
    ):
        yield api
