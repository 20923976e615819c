"""A stand-in for the scheduler, the kubelet, the container runtime and the cluster's DNS.

Each pod gets a network namespace with a new address. Each container runs as process 1 in the unpacked image, which is
read-only, as the image's user. Names are in a shared hosts file. Resource limits and affinities are ignored.
"""

import base64
import contextlib
import http.client
import itertools
import os
import re
import shlex
import signal
import subprocess
import threading
import time
import urllib.error
from dataclasses import dataclass
from pathlib import Path

from harness.process import run

from .control_plane import Api, Object

NAMESPACE = "shop"
API = f"/api/v1/namespaces/{NAMESPACE}"
USER = 7500
RESTART_PAUSE = 3


@dataclass(frozen=True)
class Image:
    root: Path
    entrypoint: list[str]
    environment: dict[str, str]


def prepare_network(hosts: Path) -> None:
    """Must run in network and mount namespaces of the test's own."""
    hosts.write_text("127.0.0.1 localhost\n")
    script = """ip link set lo up; ip link add pods type bridge; ip address add 10.7.0.1/16 dev pods
        ip link set pods up; mkdir -p /run/netns; mount -t tmpfs tmpfs /run/netns; mount --bind "$0" /etc/hosts"""
    run(["sh", "-ec", script, hosts])


def now() -> str:
    return time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime())


class Pod:
    """Runs one pod in a thread of its own."""

    def __init__(self, kubelet: "Kubelet", pod: Object, number: int) -> None:
        self.name, self.uid, self.spec = pod["metadata"]["name"], pod["metadata"]["uid"], pod["spec"]
        self.labels: dict[str, str] = pod["metadata"].get("labels", {})
        self.address = f"10.7.{number // 250 + 1}.{number % 250 + 1}"
        self.log = kubelet.folder / f"{number}-{self.name}.log"
        self.is_deleted = threading.Event()
        self.is_ready = self.is_gone = False
        self.exit_codes: list[int] = []
        self._kubelet, self._network, self._reported = kubelet, f"pod{number}", ("", False)

    def run(self) -> None:
        api, path, network = self._kubelet.api, f"{API}/pods/{self.name}", self._network
        while self.name in self._kubelet.pending:
            time.sleep(0.2)
        api.call("POST", f"{path}/binding", {"metadata": {"name": self.name}, "target": {"name": self.name}})
        script = f"""ip netns add {network}; ip link add {network} type veth peer eth0 netns {network}
            ip link set {network} master pods up; ip -n {network} address add {self.address}/16 dev eth0
            ip -n {network} link set eth0 up; ip -n {network} link set lo up"""
        run(["sh", "-ec", script])
        volumes = {volume["name"]: self._volume(volume) for volume in self.spec.get("volumes", [])}
        containers = [*self.spec.get("initContainers", []), *self.spec["containers"]]
        while True:
            has_succeeded = all(self._run_container(container, volumes) == 0 for container in containers)
            if self.spec["restartPolicy"] == "Never" or self.is_deleted.wait(RESTART_PAUSE):
                break
        self._report("Succeeded" if has_succeeded else "Failed", is_ready=False)
        self.is_gone = True
        run(["ip", "netns", "delete", network])
        self.is_deleted.wait()
        with contextlib.suppress(urllib.error.HTTPError):
            api.call("DELETE", path, {"gracePeriodSeconds": 0, "preconditions": {"uid": self.uid}})

    def _volume(self, volume: Object) -> Path:
        api, name = self._kubelet.api, f"{self.uid}-{volume['name']}"
        if claim := volume.get("persistentVolumeClaim"):
            name = api.call("GET", f"{API}/persistentvolumeclaims/{claim['claimName']}")["metadata"]["uid"]
        folder = self._kubelet.folder / name
        folder.mkdir(exist_ok=True)
        # As fsGroup leaves it.
        os.chown(folder, 0, USER)
        folder.chmod(0o2775)
        if secret := volume.get("secret"):
            for key, value in api.call("GET", f"{API}/secrets/{secret['secretName']}")["data"].items():
                (folder / key).write_bytes(base64.b64decode(value))
                (folder / key).chmod(secret["defaultMode"])
        return folder

    def _value(self, variable: Object) -> str:
        if reference := variable.get("valueFrom", {}).get("configMapKeyRef"):
            found = self._kubelet.api.call("GET", f"{API}/configmaps?fieldSelector=metadata.name={reference['name']}")
            return str(found["items"][0]["data"][reference["key"]]) if found["items"] else ""
        # The API server omits an empty value. The only other source is the pod's name.
        return self.name if "valueFrom" in variable else str(variable.get("value", ""))

    def _start(self, container: Object, volumes: dict[str, Path]) -> "subprocess.Popen[bytes]":
        image = self._kubelet.image
        variables = {entry["name"]: self._value(entry) for entry in container.get("env", [])}
        words = [*container.get("command", image.entrypoint), *container.get("args", [])]
        words = [re.sub(r"\$\((\w+)\)", lambda found: variables[found[1]], word) for word in words]
        mounts = [(volumes[mount["name"]], mount["mountPath"]) for mount in container.get("volumeMounts", [])]
        for _, target in mounts:
            Path(f"{image.root}{target}").mkdir(parents=True, exist_ok=True)
        steps = [f"mount --bind -o ro {image.root} {image.root}", f"mount -t proc proc {image.root}/proc"]
        mounts += [(Path("/dev"), "/dev"), (Path("/etc/hosts"), "/etc/hosts")]
        steps += [f"mount --bind {source} {image.root}{target}" for source, target in mounts]
        environment = [f"{name}={value}" for name, value in (image.environment | variables).items()]
        command = ["chroot", f"--userspec={USER}:{USER}", str(image.root), "env", "-i", *environment, *words]
        script = "; ".join([*steps, f"exec {shlex.join(command)}"])
        isolated = ["ip", "netns", "exec", self._network, "unshare", "--mount", "--pid", "--fork", "--kill-child"]
        with self.log.open("a") as log:
            return subprocess.Popen([*isolated, "sh", "-ec", script], stdin=subprocess.DEVNULL, stdout=log, stderr=log)

    def _run_container(self, container: Object, volumes: dict[str, Path]) -> int:
        process, has_started = self._start(container, volumes), False
        while process.poll() is None and not self.is_deleted.wait(0.5):
            has_started = has_started or self._passes(container.get("startupProbe"))
            self._report("Running", is_ready=has_started and self._passes(container.get("readinessProbe")))
        self._report("Running", is_ready=False)
        with contextlib.suppress(OSError, ValueError):
            os.kill(int(Path(f"/proc/{process.pid}/task/{process.pid}/children").read_text()), signal.SIGTERM)
        with contextlib.suppress(subprocess.TimeoutExpired):
            process.wait(self.spec["terminationGracePeriodSeconds"])
        process.kill()
        self.exit_codes.append(process.wait())
        return self.exit_codes[-1]

    def _passes(self, probe: Object | None) -> bool:
        if not probe:
            return True
        with (
            contextlib.suppress(OSError, http.client.HTTPException),
            contextlib.closing(http.client.HTTPConnection(self.address, 7520, timeout=2)) as connection,
        ):
            connection.request("GET", probe["httpGet"]["path"])
            return connection.getresponse().status == 200
        return False

    def _report(self, phase: str, *, is_ready: bool) -> None:
        self.is_ready = is_ready
        if self._reported != (phase, is_ready):
            self._reported = (phase, is_ready)
            conditions = [{"type": "Ready", "status": str(is_ready), "lastTransitionTime": now()}]
            status = {"metadata": {"uid": self.uid}, "status": {"phase": phase, "conditions": conditions}}
            # The pod may be gone, and at the end of the test the server too.
            with contextlib.suppress(OSError):
                self._kubelet.api.call("PATCH", f"{API}/pods/{self.name}/status", status)


class Kubelet:
    """Runs every pod of the namespace, from a thread that lasts as long as the process."""

    def __init__(self, api: Api, image: Image, folder: Path) -> None:
        self.api, self.image, self.folder = api, image, folder
        self.pods: list[Pod] = []
        # New pods of these names are not scheduled, as if their node were missing.
        self.pending: set[str] = set()
        (image.root / "etc/hosts").touch()
        threading.Thread(target=self._watch, daemon=True).start()

    def running(self) -> dict[str, Pod]:
        return {pod.name: pod for pod in self.pods if not pod.is_gone}

    def _watch(self) -> None:
        numbers = itertools.count()
        with contextlib.suppress(OSError):
            while True:
                found = {pod["metadata"]["uid"]: pod for pod in self.api.call("GET", f"{API}/pods")["items"]}
                found = {uid: pod for uid, pod in found.items() if "deletionTimestamp" not in pod["metadata"]}
                for pod in self.pods:
                    if found.pop(pod.uid, None) is None:
                        pod.is_deleted.set()
                for new in found.values():
                    self.pods.append(Pod(self, new, next(numbers)))
                    threading.Thread(target=self.pods[-1].run, daemon=True).start()
                self._publish_names()
                time.sleep(0.3)

    def _publish_names(self) -> None:
        lines = ["127.0.0.1 localhost"]
        for pod in self.running().values():
            if subdomain := pod.spec.get("subdomain"):
                short = f"{pod.name}.{subdomain}"
                lines.append(f"{pod.address} {short}.{NAMESPACE}.svc.cluster.local {short}")
            if pod.is_ready and "app" in pod.labels:
                lines.append(f"{pod.address} {pod.labels['app']}.{NAMESPACE}.svc")
        # In place and never empty, since it is mounted and read at any moment.
        with Path("/etc/hosts").open("r+") as hosts:
            hosts.write("\n".join(lines).ljust(4095) + "\n")
