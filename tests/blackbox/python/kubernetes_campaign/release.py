"""A release of the chart, in a namespace of its own under the restricted Pod Security Standard."""

import json
import time

import api
from process import attempt, await_that, run
from supplies import REPOSITORY, ROOT

CHART = "deploy/helm/corelane"
NAME = "events-corelane"
RESOURCES = {"requests": {"cpu": "10m", "memory": "64Mi"}, "limits": {"cpu": 1, "memory": "1Gi"}}
SMALL = {
    "image": {"repository": REPOSITORY, "tag": "current", "pullPolicy": "Never"},
    "resources": RESOURCES,
    "storage": {"size": "2Gi"},
}


class Release:
    def __init__(self, namespace):
        self.namespace = namespace
        self.objects = f"/api/v1/namespaces/{namespace}"
        self.bootstrap = f"{NAME}.{namespace}.svc.cluster.local:9092"
        labels = {"pod-security.kubernetes.io/enforce": "restricted"}
        api.create("/api/v1/namespaces", namespace, {"labels": labels})

    def report(self, text):
        print(f"{time.strftime('%T')} {self.namespace}: {text}", flush=True)

    def helm(self, verb, *arguments, runner=run, **options):
        return runner("helm", verb, "--namespace", self.namespace, "events", *arguments, **options)

    def kubectl(self, line, *further, runner=run):
        return runner("kubectl", "--namespace", self.namespace, *line.split(), *further)

    def corelane(self, line, runner=run):
        return self.kubectl(f"exec {NAME}-0 -- corelane {line}", runner=runner)

    def install(self, values, source=ROOT):
        self.helm("install", source / CHART, "--values=-", input=json.dumps(SMALL | values))
        self.await_rollout()
        self.report("installed")

    def upgrade(self, *settings, runner=run):
        options = [f"--set={setting}" for setting in settings]
        return self.helm("upgrade", ROOT / CHART, "--reuse-values", *options, runner=runner)

    def refuses(self, setting, reason):
        result = self.upgrade(setting, runner=attempt)
        assert result.returncode != 0 and reason in result.stderr, result

    def pods(self):
        return api.by_name(f"{self.objects}/pods?labelSelector=apps.kubernetes.io/pod-index")

    def running_pod_ids(self):
        found = [pod["metadata"] for pod in self.pods().values()]
        return {it["uid"] for it in found if "deletionTimestamp" not in it}

    def await_rollout(self):
        await_that(f"the pods of {self.namespace} are current and ready", self.is_rolled_out)

    def is_rolled_out(self):
        wanted = {}
        sets = api.by_name(f"/apis/apps/v1/namespaces/{self.namespace}/statefulsets")
        for name, it in sets.items():
            if it["status"].get("observedGeneration") != it["metadata"]["generation"]:
                return False
            for index in range(it["spec"]["replicas"]):
                wanted[f"{name}-{index}"] = it["status"]["updateRevision"]
        return wanted == {name: ready_revision(pod) for name, pod in self.pods().items()}

    def await_log(self, pod, text):
        await_that(f"{pod} logs {text}", lambda: text in self.kubectl(f"logs {pod}"), 120)

    def uninstall(self):
        """No order of stops is safe, but the hooks must not wait for the grace period."""
        began = time.monotonic()
        self.helm("uninstall")
        await_that("the pods are gone", lambda: not self.pods(), 150)
        self.report(f"uninstalled in {time.monotonic() - began:.0f} s")


def ready_revision(pod):
    conditions = {it["type"]: it["status"] for it in pod["status"].get("conditions", [])}
    if conditions.get("Ready") == "True" and "deletionTimestamp" not in pod["metadata"]:
        return pod["metadata"]["labels"]["controller-revision-hash"]
    return None
