"""Installs, upgrades, scales and damages a grid with the chart, under a load, and runs the image by itself."""

import argparse
import base64
import contextlib
import json
import shutil
import sys
import tempfile
import time
import urllib.error
from collections.abc import Callable
from pathlib import Path

import psycopg
from psycopg.conninfo import conninfo_to_dict

from harness.process import HarnessError, exit_on_signals, run

from . import control_plane, guards
from .bank import Bank
from .checks import CHART, DEADLINE_SECONDS, MANIFEST, SECRET, example, expect, expect_refusal, until
from .control_plane import Api
from .kubelet import API, NAMESPACE, Image, Kubelet, prepare_network

MANIFEST_HEAD = """\
# Three instances that wait for gridCreate, for clusters without Helm. See docs/operating/containers.md.
# Generated from helm/quorate by: make test-cluster ARGS=--update
"""
HOME_LEADER = "SELECT split_part(instance, '.', 1) FROM quorate_replicas WHERE replica_set = 1 AND state = 'leader'"
PAUSE_MAX = 3
PODS = ["quorate-0", "quorate-1", "quorate-2"]


def unpack(archive: Path, folder: Path) -> Image:
    layout = folder / "layout"
    shutil.unpack_archive(archive, layout, "tar")
    tag = run(["umoci", "list", "--layout", layout]).strip()
    run(["umoci", "unpack", "--image", f"{layout}:{tag}", folder / "image"])
    process = json.loads((folder / "image/config.json").read_text())["process"]
    expect(process["user"]["uid"] == 7500, "the image's user is 7500")
    return Image(folder / "image/rootfs", process["args"], dict(entry.split("=", 1) for entry in process["env"]))


def check_templates(folder: Path, *, update: bool) -> None:
    plain = ["--set=bootstrap.enabled=false,rebuildIfEmpty=false,clusterDomain=,updateStrategy=OnDelete", SECRET]
    manifest = MANIFEST_HEAD + run(["helm", "template", "quorate", CHART, "--no-hooks", *plain])
    if update:
        MANIFEST.write_text(manifest)
    expect(MANIFEST.read_text() == manifest, f"{MANIFEST} is what the chart generates; use --update")
    zoned = ["--set=zones={a,b,c},replicas=6,backup.location=s3://bucket/quorate", SECRET]
    zoned.append("--set=backup.every=24h,backup.continuousHours=24,backup.keySecret=backup-key")
    (folder / "zoned.yaml").write_text(run(["helm", "template", "zoned", CHART, *zoned]))
    for file in (MANIFEST, folder / "zoned.yaml"):
        run(["kubectl", "apply", "--dry-run=server", "--warnings-as-errors", "-f", file])
    run(["helm", "lint", "--strict", CHART, "--set=monitoring=true,certificates.issuer.name=ca"])


def check_image_alone(api: Api, kubelet: Kubelet) -> None:
    variables = {"POSTGRES_USER": "ann", "POSTGRES_PASSWORD": "it's $ecret", "POSTGRES_DB": "notes"}
    container = {
        "name": "quorate",
        "image": "quorate",
        "env": [{"name": name, "value": value} for name, value in variables.items()],
        "readinessProbe": {"httpGet": {"path": "/ready", "port": 7520}},
        "securityContext": {"allowPrivilegeEscalation": False, "capabilities": {"drop": ["ALL"]}},
        "volumeMounts": [{"name": "data", "mountPath": "/var/lib/quorate"}],
    }
    spec = {
        "automountServiceAccountToken": False,
        "securityContext": {"runAsNonRoot": True, "seccompProfile": {"type": "RuntimeDefault"}},
        "containers": [container],
        "volumes": [{"name": "data", "emptyDir": {}}],
    }
    api.call("POST", f"{API}/pods", {"metadata": {"name": "alone"}, "spec": spec})
    until("the image is ready", lambda: "alone" in kubelet.running() and kubelet.running()["alone"].is_ready)
    pod = kubelet.running()["alone"]
    with contextlib.suppress(psycopg.OperationalError):
        psycopg.connect(host=pod.address, user="ann", password="wrong", dbname="notes")
        raise HarnessError("a wrong password is accepted")
    with psycopg.connect(host=pod.address, user="ann", password=variables["POSTGRES_PASSWORD"], dbname="notes") as sql:
        sql.execute("CREATE TABLE note (id int)")
        api.call("DELETE", f"{API}/pods/alone")
        until("the pod drains", lambda: not pod.is_ready)
        time.sleep(1)
        # An open transaction may finish.
        sql.commit()
    until("the pod ends", lambda: pod.is_gone)
    expect(pod.exit_codes == [0], f"one clean exit, not {pod.exit_codes}")


class Release:
    """The grid of the chart."""

    def __init__(self, api: Api, kubelet: Kubelet, folder: Path) -> None:
        self._api, self._kubelet, self._folder = api, kubelet, folder
        self._program("quorate", "cert", "authority", "authority")
        service = f"quorate.{NAMESPACE}.svc"
        self._program(
            "quorate", "cert", "instance", "quorate", "--address", service, "--authority=authority", "--out=pods"
        )
        run(["kubectl", "create", "secret", "generic", "quorate-certificates", "--from-file", folder / "pods"])
        self.helm("install", SECRET)
        until("the Service has an address", lambda: service in Path("/etc/hosts").read_text())
        password = base64.b64decode(api.call("GET", f"{API}/secrets/quorate-superuser")["data"]["password"]).decode()
        tls = f"sslmode=verify-full sslrootcert={folder}/pods/ca.crt connect_timeout=2 tcp_user_timeout=2000"
        self.address = f"host={service} port=7500 dbname=app user=postgres password={password} {tls}"

    def _program(self, name: str, *arguments: str) -> str:
        return run([self._kubelet.image.root / "usr/bin" / name, *arguments], cwd=self._folder)

    def helm(self, command: str, *options: str) -> None:
        kept = ["--reuse-values"] if command == "upgrade" else []
        run(["helm", command, "quorate", CHART, "--wait", f"--timeout={DEADLINE_SECONDS}s", *kept, *options])

    def rollback(self, *revision: str) -> None:
        run(["helm", "rollback", "quorate", *revision, "--wait", f"--timeout={DEADLINE_SECONDS}s"])

    def _admin(self, *arguments: str) -> str:
        return self._program("quorate-admin", "--at=quorate-1.quorate-peers:7510", "--certificates=pods", *arguments)

    def _statuses(self) -> list[str]:
        """Those of the instances; none while the grid does not answer."""
        with contextlib.suppress(HarnessError):
            return [instance["status"] for instance in json.loads(self._admin("--json", "gridBalance"))["instances"]]
        return []

    def expect_instances(self, count: int) -> None:
        def is_settled() -> bool:
            return self._statuses() == ["up"] * count and bool(json.loads(self._admin("--json", "gridBalance"))["done"])

        until(f"the grid has {count} instances", is_settled)

    def find_leader(self) -> None:
        """Connects as the manual says, before and after the leader's pod is deleted."""
        address = f"{self.address} {example('getting-started/connect-to-leader.md', 'conninfo', 'host=')}"
        address = address.replace("=pods/", f"={self._folder}/pods/")
        hosts, leaders = str(conninfo_to_dict(address)["host"]).split(","), []

        def reaches_leader(first: int) -> bool:
            rotated = ",".join(hosts[first:] + hosts[:first])
            with contextlib.suppress(psycopg.OperationalError), psycopg.connect(address, host=rotated) as sql:
                leaders.append(sql.info.host.split(".")[0])
                return sql.execute(HOME_LEADER).fetchall() == [(leaders[-1],)]
            return False

        until("every order of hosts leads to the leader", lambda: all(map(reaches_leader, range(3))))
        deleted = self._kubelet.running()[leaders[-1]]
        run(["kubectl", "delete", "pod", deleted.name])
        until("the leader's pod ends", lambda: deleted.is_gone)
        until("every order of hosts leads to the next leader", lambda: all(map(reaches_leader, range(3))))
        until("all are ready", lambda: [pod.is_ready for pod in self._kubelet.running().values()] == [True] * 3)
        self.expect_instances(3)

    def restart_all(self) -> None:
        before = set(self._kubelet.running().values())
        self.helm("upgrade", "--set=extraArgs={--max-connections=150}")
        until("every pod is new", lambda: not before & set(self._kubelet.running().values()))
        run(["kubectl", "rollout", "status", "statefulset/quorate", f"--timeout={DEADLINE_SECONDS}s"])

    def scale(self, count: int) -> None:
        first = self._kubelet.running()["quorate-0"]
        self.helm("upgrade", f"--set=replicas={count}")
        self.expect_instances(count)
        expect(not first.is_gone, "scaling restarts no pod")
        claims = [f"data-quorate-{number}" for number in range(count, 5)]
        for claim in claims:
            run(["kubectl", "delete", "pvc", claim])

    def lose_volume_and_evict(self) -> None:
        lost = self._kubelet.running()["quorate-1"]
        run(["kubectl", "delete", "pvc", "data-quorate-1", "--wait=false"])
        run(["kubectl", "delete", "pod", "quorate-1"])

        def evict() -> bool:
            with contextlib.suppress(urllib.error.HTTPError):
                eviction = {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": "quorate-0"}}
                return bool(self._api.call("POST", f"{API}/pods/quorate-0/eviction", eviction))
            return False

        until("the budget allows an eviction", evict)
        rebuilt = self._kubelet.running()["quorate-1"]
        expect(rebuilt is not lost and "rebuilding this instance" in rebuilt.log.read_text(), "the pod was rebuilt")
        evicted = self._kubelet.running()["quorate-0"]
        until("the evicted pod ends", lambda: evicted.is_gone)
        until("all are ready", lambda: [pod.is_ready for pod in self._kubelet.running().values()] == [True] * 3)
        self.expect_instances(3)

    def roll_back_to_three(self) -> None:
        self.rollback()
        expect(self._statuses() == ["up"] * 3, "the removed pods have left the grid")

    def _expect_refused_rollback(self, reason: str) -> None:
        before = {pod for name, pod in self._kubelet.running().items() if name in PODS}
        expect_refusal(lambda: self.rollback("1"), "quorate-rollback")
        hook = next(pod for pod in reversed(self._kubelet.pods) if pod.name.startswith("quorate-rollback"))
        expect(reason in hook.log.read_text(), f"the hook says '{reason}'")
        expect(not any(pod.is_deleted.is_set() for pod in before), "no pod is restarted")

    def restart_while_one_is_down(self) -> None:
        self._kubelet.pending.add("quorate-0")
        run(["kubectl", "delete", "pod", "quorate-0"])
        until("the instance is down", lambda: "down" in self._statuses())
        until("its pod is created again", lambda: "quorate-0" in self._kubelet.running())
        expect_refusal(lambda: self.helm("upgrade", "--set=memoryLimit=900MiB"), "not ready: quorate-0")
        self._expect_refused_rollback("down already: quorate-0")
        self._kubelet.pending.clear()
        self.expect_instances(3)

    def lose_all_volumes(self) -> None:
        """The pods wait, until the release is installed again."""
        self._kubelet.pending.update(PODS)
        run(["kubectl", "delete", "pvc", "--all", "--wait=false"])
        run(["kubectl", "delete", "pods", *PODS])
        until("the pods are created again", lambda: set(PODS) <= set(self._kubelet.running()))
        self._kubelet.pending.clear()
        logs = [self._kubelet.running()[name].log for name in PODS]
        until("the pods start", lambda: all(log.exists() and "no grid yet" in log.read_text() for log in logs))
        # Revision 1 has the Job that creates the grid.
        self._expect_refused_rollback("No grid exists yet")
        expect_refusal(lambda: self._admin("gridDisplay"), "No grid exists yet")
        run(["helm", "uninstall", "quorate", "--wait"])
        until("the pods end", lambda: not set(PODS) & set(self._kubelet.running()))
        self.helm("install", SECRET, "--set=bootstrap.database=")
        self.expect_instances(3)
        expect(not json.loads(self._admin("--json", "dbStatus"))["databases"], "a grid that gridRestore accepts")


def check(arguments: argparse.Namespace, folder: Path) -> bool:
    """Returns whether the clients never paused for too long."""
    image = unpack(arguments.image, folder)
    prepare_network(folder / "hosts")
    with control_plane.started(folder) as api:
        policy = {f"pod-security.kubernetes.io/{mode}": "restricted" for mode in ("enforce", "warn")}
        api.call("POST", "/api/v1/namespaces", {"metadata": {"name": NAMESPACE, "labels": policy}})
        until("the namespace has its account", lambda: api.call("GET", f"{API}/serviceaccounts")["items"])
        check_templates(folder, update=arguments.update)
        guards.check(api, folder)
        print("the chart's refusals: pass", flush=True)
        kubelet = Kubelet(api, image, folder)
        check_image_alone(api, kubelet)
        print("the image alone: passes", flush=True)
        release = Release(api, kubelet, folder)
        bank, pauses = Bank(release.address), []
        print("helm install: passes", flush=True)
        steps: list[tuple[str, Callable[[], None]]] = [
            ("sessions at the leader", release.find_leader),
            ("rolling upgrade", release.restart_all),
            ("lost volume and eviction", release.lose_volume_and_evict),
            ("3 to 5 pods", lambda: release.scale(5)),
            ("5 to 3 pods", lambda: release.scale(3)),
            ("3 to 5 pods again", lambda: release.scale(5)),
            ("rollback to 3 pods", release.roll_back_to_three),
            ("upgrade and rollback while a pod is down", release.restart_while_one_is_down),
        ]
        for name, step in steps:
            step()
            pauses.append(bank.check())
            print(f"{name}: nothing is lost; longest pause {pauses[-1]:.1f} s (at most {PAUSE_MAX})", flush=True)
        release.lose_all_volumes()
        print("all volumes lost: no second grid, until it is installed again", flush=True)
    return max(pauses) <= PAUSE_MAX


def main() -> int:
    parser = argparse.ArgumentParser(prog="tests/cluster/run", description=__doc__)
    parser.add_argument("image", type=Path, help="the archive that scripts/package-image writes")
    parser.add_argument("--update", action="store_true", help="rewrite packaging/kubernetes.yaml")
    arguments = parser.parse_args()
    exit_on_signals()
    folder, has_passed = Path(tempfile.mkdtemp(prefix="quorate-cluster-")), False
    try:
        has_passed = check(arguments, folder)
    except HarnessError as error:
        print(f"error: {error}", file=sys.stderr)
    finally:
        if has_passed:
            shutil.rmtree(folder, ignore_errors=True)
        else:
            print(f"The logs are in {folder}.", file=sys.stderr)
    return 0 if has_passed else 1


if __name__ == "__main__":
    sys.exit(main())
