"""The chart's values, and the changes that it refuses. No pod runs in this namespace: the test sets their readiness."""

import functools
import json
from pathlib import Path

from harness.process import run

from .checks import CHART, MANIFEST, SECRET, example, expect, expect_refusal, until
from .control_plane import Api, Object

NAMESPACE = "guards"
API = f"/api/v1/namespaces/{NAMESPACE}"
FIXED = "cannot be changed"


def helm(command: str, release: str, *values: str) -> None:
    kept = "--reuse-values" if command == "upgrade" else SECRET
    run(["helm", command, release, CHART, f"--namespace={NAMESPACE}", kept, *(f"--set={value}" for value in values)])


def kubectl(*words: str | Path) -> str:
    return run(["kubectl", f"--namespace={NAMESPACE}", *words])


def pods(api: Api, release: str) -> dict[str, Object]:
    return {pod["metadata"]["name"]: pod for pod in api.call("GET", f"{API}/pods?labelSelector=app={release}")["items"]}


def set_readiness(api: Api, release: str, *readiness: bool) -> None:
    until("the pods exist", lambda: len(pods(api, release)) == len(readiness))
    for ordinal, is_ready in enumerate(readiness):
        status = {"phase": "Running", "conditions": [{"type": "Ready", "status": str(is_ready)}]}
        api.call("PATCH", f"{API}/pods/{release}-{ordinal}/status", {"status": status})


def images(api: Api, release: str) -> list[str]:
    """The pods' images, once the controller has acted on the last change."""

    def has_acted() -> bool:
        found = api.call("GET", f"/apis/apps/v1/namespaces/{NAMESPACE}/statefulsets/{release}")
        return bool(found["status"].get("observedGeneration") == found["metadata"]["generation"])

    until("the controller has seen the change", has_acted)
    return [pod["spec"]["containers"][0]["image"] for pod in pods(api, release).values()]


def check_fixed_values() -> None:
    helm("install", "plain", "replicas=6")
    for value in ("zones={a,b,c}", "managers=5", "clusterDomain=example.org"):
        expect_refusal(functools.partial(helm, "upgrade", "plain", value), FIXED)
    helm("install", "zoned", "zones={a,b,c}")
    expect_refusal(lambda: helm("upgrade", "zoned", "zones={a,c,b}"), FIXED)
    expect_refusal(lambda: run(["helm", "upgrade", "zoned", CHART, f"--namespace={NAMESPACE}", SECRET]), FIXED)
    helm("upgrade", "zoned", "replicas=6")

    until("the claims exist", lambda: "data-zoned-g1-0" in kubectl("get", "pvc"))
    run(["helm", "uninstall", "zoned", f"--namespace={NAMESPACE}"])
    expect_refusal(lambda: helm("install", "zoned"), "data-zoned-g1-0")
    helm("install", "zoned", "zones={a,b,c}")


def check_rollouts(api: Api) -> None:
    helm("install", "rolling", "image.tag=typo")
    # Without a ready pod there is no majority to lose, and the grid must still be created.
    helm("upgrade", "rolling", "image.tag=1")
    expect("quorate:1" in kubectl("get", "jobs", "--selector=creates=rolling", "--output=wide"), "a corrected Job")
    kubectl("delete", "pods", "--selector=app=rolling")
    until("all pods are corrected", lambda: images(api, "rolling") == ["quorate:1"] * 3)

    set_readiness(api, "rolling", False, True, True)
    expect_refusal(lambda: helm("upgrade", "rolling", "image.tag=2"), "not ready: rolling-0")
    helm("upgrade", "rolling", "backup.location=s3://bucket/quorate")
    helm("upgrade", "rolling", "image.tag=2", "updateStrategy=OnDelete")
    expect(images(api, "rolling") == ["quorate:1"] * 3, "no pod is restarted")
    expect_refusal(lambda: helm("upgrade", "rolling", "updateStrategy=RollingUpdate"), "not ready: rolling-0")

    # The last pod is restarted first, so a rollout that is stuck on it can be corrected.
    set_readiness(api, "rolling", True, True, False)
    helm("upgrade", "rolling", "updateStrategy=RollingUpdate")
    until("the last pod is restarted", lambda: images(api, "rolling") == ["quorate:1", "quorate:1", "quorate:2"])

    # As the chart of release 0.4 leaves it, whose revisions have no rollback hook.
    kubectl("annotate", "statefulset/rolling", "checksum/pod-")
    expect_refusal(lambda: helm("upgrade", "rolling", "replicas=6"), "upgrade to this chart first")


def check_create_job(api: Api) -> None:
    def creates_grid() -> bool:
        """Whether the release has a Job whose token is the one that its pod would read now."""
        jobs = api.call("GET", f"/apis/batch/v1/namespaces/{NAMESPACE}/jobs?labelSelector=creates=single")["items"]
        token = kubectl("get", "configmap/single-last-upgrade", "--ignore-not-found", "-o=jsonpath={.data.token}")
        variables = [entry for job in jobs for entry in job["spec"]["template"]["spec"]["containers"][0]["env"]]
        return any(entry["name"] == "OWN_TOKEN" and entry.get("value", "") == token for entry in variables)

    # The second installation finds the token that the first has left.
    for _ in range(2):
        helm("install", "single", "replicas=1,managers=1,bootstrap.k=1")
        expect(creates_grid(), "an installation creates the grid")
        helm("upgrade", "single", "image.tag=2")
        expect(creates_grid(), "an upgrade creates a grid that is still due")
        # The hook could not run here, and passes an only pod that does not answer.
        run(["helm", "rollback", "single", "1", "--no-hooks", f"--namespace={NAMESPACE}"])
        expect(not creates_grid(), "a rollback creates no grid")
        helm("upgrade", "single", "image.tag=3")
        expect(not creates_grid(), "an upgrade does not renew the Job of a rollback")
        run(["helm", "uninstall", "single", f"--namespace={NAMESPACE}"])


def check_pod_values(api: Api, folder: Path) -> None:
    shared = {
        "imagePullSecrets": [{"name": "registry"}],
        "tolerations": [{"key": "database", "operator": "Exists"}],
        "priorityClassName": "system-cluster-critical",
    }
    volume, mount = {"name": "rules", "emptyDir": {}}, {"name": "rules", "mountPath": "/rules"}
    own = {"serviceAccountName": "backups", "podAnnotations": {"team": "data"}}
    file = folder / "values.json"
    file.write_text(json.dumps(shared | own | {"extraVolumes": [volume], "extraVolumeMounts": [mount]}))
    run(["helm", "install", "custom", CHART, f"--namespace={NAMESPACE}", SECRET, f"--values={file}"])
    pod = api.call("GET", f"/apis/apps/v1/namespaces/{NAMESPACE}/statefulsets/custom")["spec"]["template"]
    job = api.call("GET", f"/apis/batch/v1/namespaces/{NAMESPACE}/jobs?labelSelector=creates=custom")["items"][0]
    for spec in (pod["spec"], job["spec"]["template"]["spec"]):
        expect(shared.items() <= spec.items(), f"the shared fields in {spec}")
    expect(pod["spec"]["serviceAccountName"] == "backups", "the service account")
    expect(pod["metadata"]["annotations"] == own["podAnnotations"], "the annotations")
    expect(volume in pod["spec"]["volumes"] and mount in pod["spec"]["containers"][0]["volumeMounts"], "the volume")


def check_growing_volumes(api: Api) -> None:
    """Runs the manual's command. No storage driver acts on the claims."""
    storage_class = {"metadata": {"name": "growing"}, "provisioner": "example.org/none", "allowVolumeExpansion": True}
    api.call("POST", "/apis/storage.k8s.io/v1/storageclasses", storage_class)
    helm("install", "grown", "storage.className=growing")
    set_readiness(api, "grown", True, True, True)
    claims = [f"{API}/persistentvolumeclaims/data-grown-{ordinal}" for ordinal in range(4)]
    for claim in claims[:3]:
        api.call("PATCH", f"{claim}/status", {"status": {"phase": "Bound"}})
    expect_refusal(lambda: helm("upgrade", "grown", "storage.size=40Gi"), "Grow the volumes")

    script = example("operating/containers.md", "sh", "kubectl patch").replace("app=quorate", "app=grown")
    run(["sh", "-ec", script.replace("kubectl ", f"kubectl --namespace={NAMESPACE} ")])
    helm("upgrade", "grown", "replicas=4")
    until("a fourth pod is added", lambda: len(images(api, "grown")) == 4)
    sizes = [api.call("GET", claim)["spec"]["resources"]["requests"]["storage"] for claim in claims]
    expect(sizes == ["40Gi"] * 3 + ["20Gi"], f"an upgrade keeps the enlarged claims, not {sizes}")


def check_manifest(api: Api, folder: Path) -> None:
    """Applies it over a manifest that has rolling updates, as those up to release 0.4 do."""
    lines = MANIFEST.read_text().splitlines(keepends=True)
    earlier = folder / "earlier.yaml"
    earlier.write_text("".join(line for line in lines if "updateStrategy" not in line).replace('"quorate:', '"old:'))
    kubectl("apply", "--filename", earlier)
    set_readiness(api, "quorate", False, True, True)
    before = images(api, "quorate")
    kubectl("apply", "--filename", MANIFEST)
    expect(images(api, "quorate") == before, "applying the manifest restarts no pod")


def check(api: Api, folder: Path) -> None:
    api.call("POST", "/api/v1/namespaces", {"metadata": {"name": NAMESPACE}})
    until("the namespace has its account", lambda: api.call("GET", f"{API}/serviceaccounts")["items"])
    check_fixed_values()
    check_rollouts(api)
    check_create_job(api)
    check_pod_values(api, folder)
    check_growing_volumes(api)
    check_manifest(api, folder)
