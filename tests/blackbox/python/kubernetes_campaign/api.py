"""A client of the node's API server. Polling with kubectl would take most of a core."""

import json
import ssl
import urllib.request

ADDRESS = "172.30.0.1"
SERVER = f"https://{ADDRESS}:6443"
# The server is reachable only from the node's network namespace.
TOKEN = "campaign"
CERTIFICATES = "/run/certificates"


def call(path, method="GET", body=None):
    kind = "application/merge-patch+json" if method == "PATCH" else "application/json"
    headers = {"Authorization": f"Bearer {TOKEN}", "Content-Type": kind}
    data = json.dumps(body).encode() if body else None
    request = urllib.request.Request(SERVER + path, data, headers, method=method)
    trust = ssl.create_default_context(cafile=f"{CERTIFICATES}/apiserver.crt")
    with urllib.request.urlopen(request, timeout=60, context=trust) as response:
        return json.load(response)


def create(path, name, metadata=None, **fields):
    return call(path, "POST", {"metadata": {"name": name, **(metadata or {})}, **fields})


def by_name(path):
    return {item["metadata"]["name"]: item for item in call(path)["items"]}
