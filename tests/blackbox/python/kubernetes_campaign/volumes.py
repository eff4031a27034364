"""Stands in for a storage driver: each claim gets a tmpfs, which grows with the claim's request."""

import time

import api
from process import run

CLASS = "growable"
VOLUMES = "/api/v1/persistentvolumes"


def create_class():
    api.create(
        "/apis/storage.k8s.io/v1/storageclasses",
        CLASS,
        {"annotations": {"storageclass.kubernetes.io/is-default-class": "true"}},
        provisioner="campaign/tmpfs",
        allowVolumeExpansion=True,
    )


def serve():
    sizes = {}
    while True:
        for claim in api.call("/api/v1/persistentvolumeclaims")["items"]:
            owner = {key: claim["metadata"][key] for key in ("name", "namespace", "uid")}
            size = claim["spec"]["resources"]["requests"]["storage"]
            if owner["uid"] not in sizes:
                provision(owner, size)
            elif sizes[owner["uid"]] != size:
                grow(owner, size)
            sizes[owner["uid"]] = size
        time.sleep(2)


def mount(owner, size, option):
    path = f"/run/volumes/{owner['uid']}"
    run("mount", "--mkdir", "-t", "tmpfs", "-o", f"{option},size={size.rstrip('i')}", "tmpfs", path)
    return path


def provision(owner, size):
    machine = {"key": "kubernetes.io/os", "operator": "In", "values": ["linux"]}
    spec = {
        "accessModes": ["ReadWriteOnce"],
        "capacity": {"storage": size},
        "claimRef": owner,
        "local": {"path": mount(owner, size, "mode=755")},
        "nodeAffinity": {"required": {"nodeSelectorTerms": [{"matchExpressions": [machine]}]}},
        "storageClassName": CLASS,
    }
    api.create(VOLUMES, owner["uid"], spec=spec)


def grow(owner, size):
    mount(owner, size, "remount")
    capacity = {"capacity": {"storage": size}}
    claim = f"/api/v1/namespaces/{owner['namespace']}/persistentvolumeclaims/{owner['name']}"
    api.call(f"{claim}/status", "PATCH", {"status": capacity})
    api.call(f"{VOLUMES}/{owner['uid']}", "PATCH", {"spec": capacity})
