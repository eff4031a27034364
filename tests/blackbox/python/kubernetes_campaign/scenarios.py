"""Runs the named scenarios, or all, side by side on the node."""

import json
import os
import sys
import traceback
from concurrent.futures import ThreadPoolExecutor

import api
from load import Load
from process import attempt, await_that, run
from release import NAME, RESOURCES, SMALL, Release
from supplies import PREVIOUS_SOURCE

from node import LOGS, ZONE

# The producer's longest wait while nodes stop in turn.
SAFE_WAIT_S = 5
# The producer's longest wait without safe stops. It covers the DNS cache and client timeouts.
OUTAGE_WAIT_S = 120
USER = 1_000_680_000
PASSWORD = "for-the-metrics"


def upgrade(release):
    release.install({"image": SMALL["image"] | {"tag": "previous"}}, PREVIOUS_SOURCE)
    with Load(release) as load:
        with load.during("the new chart with the old image", OUTAGE_WAIT_S):
            release.upgrade()
        version = release.corelane("--version")
        with load.during("the new image", OUTAGE_WAIT_S):
            release.upgrade("image.tag=current")
        assert release.corelane("--version") != version
        with load.during("a roll", SAFE_WAIT_S):
            release.upgrade("podLabels.roll=first")


def production(release):
    release.install(production_values(release))
    assert_backend(release, "io_uring")
    assert int(release.kubectl(f"exec {NAME}-0 -- id -u")) == USER
    assert release.corelane("cluster status").count(ZONE) >= 3
    assert {pod["spec"]["priority"] for pod in release.pods().values()} == {1000}
    assert scraped_pods(release) == set(release.pods())
    with Load(release) as load:
        with load.during("a roll of brokers and controllers", SAFE_WAIT_S):
            release.upgrade("podLabels.roll=first")
        pods = release.running_pod_ids()
        with load.during("growing the volumes", SAFE_WAIT_S):
            grow_volumes(release)
        release.refuses("replicas=2", "removal-check")
        assert "broker 2 has replicas" in release.kubectl(f"logs job/{NAME}-removal-check")
        assert release.running_pod_ids() == pods


def production_values(release):
    api.create("/apis/scheduling.k8s.io/v1/priorityclasses", release.namespace, value=1000)
    values = secured_controllers(release)
    return values | {
        "arbitraryUser": True,
        "commonLabels": {"team": "shop"},
        "dedicatedControllers": {"enabled": True, "resources": RESOURCES},
        # As OpenShift would assign them.
        "podSecurityContext": {"runAsUser": USER, "runAsGroup": 0, "fsGroup": USER},
        "priorityClassName": release.namespace,
        "rack": {"enabled": True},
        "seccompProfile": {"type": "Localhost", "localhostProfile": "io_uring.json"},
        "serviceAccount": {"create": True, "annotations": {"role": "events"}},
        "serviceMonitor": {"enabled": True},
        "storage": {"size": "2Gi", "volumes": 2, "metadata": {"size": "1Gi"}},
    }


def secured_controllers(release):
    """Values for mutual TLS, under which the hooks need the nodes' credentials."""
    domain = f"nodes.{release.namespace}.svc.cluster.local"
    line = (
        "openssl req -x509 -newkey rsa:2048 -noenc -keyout - -subj /CN=events "
        f"-addext subjectAltName=DNS:*.{NAME}-{domain},DNS:*.{NAME}-controller-{domain}"
    )
    pem = run(*line.split())
    files = {"key": pem, "trust": pem[pem.index("-----BEGIN CERTIFICATE") :]}
    api.create(f"{release.objects}/secrets", "stores", stringData=files)
    return {
        "extraVolumes": [{"name": "stores", "secret": {"secretName": "stores"}}],
        "extraVolumeMounts": [{"name": "stores", "mountPath": "/stores"}],
        "config": {
            "corelane.admin.password": PASSWORD,
            "listener.security.protocol.map": "CLIENT:PLAINTEXT,CONTROLLER:SSL",
            "ssl.client.auth": "required",
            "ssl.keystore.location": "/stores/key",
            "ssl.keystore.type": "PEM",
            "ssl.truststore.location": "/stores/trust",
            "ssl.truststore.type": "PEM",
        },
    }


def scraped_pods(release):
    """Follows the ServiceMonitor as Prometheus would."""
    spec = json.loads(release.kubectl(f"get servicemonitor {NAME} --output=json"))["spec"]
    selector = ",".join(map("=".join, spec["selector"]["matchLabels"].items()))
    [endpoint], pods = spec["endpoints"], set()
    for service in api.by_name(f"{release.objects}/endpoints?labelSelector={selector}").values():
        [subset] = service["subsets"]
        [port] = [it["port"] for it in subset["ports"] if it["name"] == endpoint["port"]]
        for address in subset["addresses"]:
            url = f"{endpoint['scheme']}://{address['ip']}:{port}/metrics"
            assert "corelane_ready" in run("curl", "--fail", "--user", f"admin:{PASSWORD}", url)
            pods.add(address["targetRef"]["name"])
    return pods


def grow_volumes(release):
    release.refuses("storage.size=1500Mi", "cannot shrink")
    release.refuses("storage.volumes=3", "Adding volumes")
    refuses_new_layouts(release)
    notes = release.upgrade("storage.size=3Gi", "storage.metadata.size=1.5Gi")
    run("sh", "-ec", notes.split("repeat this upgrade:")[1])
    # The StatefulSet is gone now, so Kubernetes would accept them.
    refuses_new_layouts(release)
    assert "NOT GROWN" not in release.upgrade()
    templates = "--output=jsonpath={.spec.volumeClaimTemplates..storage}"
    assert release.kubectl(f"get statefulset {NAME}", templates) == "3Gi 3Gi 1536Mi"
    paths = [f"/var/lib/kafka/{name}" for name in ("data", "data-1", "metadata")]

    def has_grown(index):
        sizes = release.kubectl(f"exec {NAME}-{index} -- df -m --output=size", *paths)
        return sizes.split()[1:] == ["3072", "3072", "1536"]

    await_that("the pods see the new sizes", lambda: all(map(has_grown, range(3))), 60)


def refuses_new_layouts(release):
    for setting in "controllers=5", "dedicatedControllers.enabled=false", "storage.metadata.size=":
        release.refuses(setting, "cannot change")
    release.refuses("storage.volumes=1", "cannot be lowered")


def deletion(release):
    ports = [30092, 30093, 30094]
    release.install(
        {
            "external": {"protocol": "PLAINTEXT", "brokers": [{"port": it} for it in ports]},
            "seccompProfile": {"type": "Localhost", "localhostProfile": "epoll.json"},
        }
    )
    assert_backend(release, "epoll")
    with Load(release, ",".join(f"{api.ADDRESS}:{port}" for port in ports)) as load:
        with load.during("deleting all pods", SAFE_WAIT_S):
            release.kubectl("delete pods --all --wait=false")
        with load.during("deleting all pods by force", OUTAGE_WAIT_S):
            release.kubectl("delete pods --all --force --grace-period=0")
        with load.during("stopping and starting the cluster", OUTAGE_WAIT_S):
            stop_cluster(release)
            release.kubectl(f"scale statefulset {NAME} --replicas=3")


def stop_cluster(release):
    """One node may stop. The others say what they wait for, until they get a signal."""
    release.kubectl(f"scale statefulset {NAME} --replicas=0")
    await_that("one pod has stopped", lambda: len(release.pods()) == 2)
    for pod in release.pods():
        release.await_log(pod, '"target":"safe-stop"')
        assert all("level" in json.loads(it) for it in release.kubectl(f"logs {pod}").splitlines())
    for pod in release.pods():
        # The container may end before the command does.
        release.kubectl(f"exec {pod} -- sh -c", "kill 1", runner=attempt)
    await_that("the pods are gone", lambda: not release.pods(), 120)


def assert_backend(release, backend):
    for pod in release.pods():
        [line] = [it for it in release.kubectl(f"logs {pod}").splitlines() if "I/O backend" in it]
        assert backend in line and ("epoll" in line) == (backend == "epoll"), line


def scaling(release):
    release.install(secured_controllers(release))
    release.refuses(r"config.log\.dirs=/var/lib/kafka/data/other", "cannot move the metadata")
    with Load(release) as load:
        # The name of a new pod can be cached as missing.
        with load.during("adding a broker", OUTAGE_WAIT_S):
            release.upgrade("replicas=4")
            release.await_rollout()
            release.corelane("cluster rebalance --yes")
        refuses_to_shrink(release)
        with load.during("removing a drained broker", SAFE_WAIT_S):
            release.corelane("cluster decommission 3 --yes")
            release.upgrade("replicas=3")
        with load.during("adding a volume", SAFE_WAIT_S):
            release.kubectl(f"delete statefulset {NAME} --cascade=orphan")
            release.upgrade("storage.volumes=2", "extraArgs={--ignore-formatted}")
            for index in range(3):
                release.kubectl(f"delete pod {NAME}-{index}")
        for pod in release.pods():
            release.kubectl(f"exec {pod} -- test -f /var/lib/kafka/data-1/logs/meta.properties")


def refuses_to_shrink(release):
    pods = release.running_pod_ids()
    release.refuses("replicas=3", "removal-check")
    assert release.helm("rollback", 1, runner=attempt).returncode != 0
    for job in "removal-check", "rollback-check":
        log = release.kubectl(f"logs job/{NAME}-{job}")
        assert "broker 3" in log.lower() and "Refusing to shrink" in log, log
    # This revision has four brokers too.
    release.helm("rollback", 2)
    assert release.running_pod_ids() == pods


def define_service_monitors():
    schema = {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}
    spec = {
        "group": "monitoring.coreos.com",
        "names": {"kind": "ServiceMonitor", "plural": "servicemonitors"},
        "scope": "Namespaced",
        "versions": [{"name": "v1", "served": True, "storage": True, "schema": schema}],
    }
    path = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions"
    if not api.by_name(path):
        api.create(path, "servicemonitors.monitoring.coreos.com", spec=spec)


def passes(scenario):
    release = Release(f"{scenario.__name__}-{os.getpid()}")
    try:
        scenario(release)
        release.uninstall()
    except Exception:
        pods = release.kubectl("get pods")
        release.report(f"FAILED; the logs are in {LOGS}\n{traceback.format_exc()}{pods}")
        return False
    release.report("passed")
    return True


def main():
    known = {it.__name__: it for it in (upgrade, production, deletion, scaling)}
    define_service_monitors()
    with ThreadPoolExecutor(len(known)) as pool:
        return all(list(pool.map(passes, [known[name] for name in sys.argv[1:] or known])))


if __name__ == "__main__":
    sys.exit(0 if main() else 1)
