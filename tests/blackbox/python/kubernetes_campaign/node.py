"""A Kubernetes node in private namespaces. As a script, it starts the node and runs a command."""

import json
import os
import shutil
import subprocess
import sys
import threading
from pathlib import Path

import api
import volumes
from process import attempt, await_that, run
from supplies import BASE_IMAGE, CACHE, CNI_PLUGINS, IMAGES, ROOT, TOOLS

ZONE = "zone-a"
LOGS = CACHE / "logs"
STATE = CACHE / "node"
KUBECONFIG = "/run/kubeconfig"
PODS, SERVICES = "172.30.0.0/24", "172.31.0.0/24"
CGROUPS = Path("/sys/fs/cgroup")
# That of a default CoreDNS.
DNS_CACHE_S = 30


def run_on_new_node(command):
    """Returns the command's exit status. Only the logs outlive it."""
    for directory in LOGS, STATE:
        shutil.rmtree(directory, ignore_errors=True)
        directory.mkdir()
    groups = [CGROUPS / name / path / f"campaign-{os.getpid()}" for name, _, path in hierarchies()]
    for group in groups:
        group.mkdir()
        for limit in group / "cpuset.cpus", group / "cpuset.mems":
            if limit.exists():
                limit.write_text((group.parent / limit.name).read_text())

    def join_groups():
        for group in groups:
            (group / "cgroup.procs").write_text("0")

    environment = {
        "HOME": "/run",
        "KUBECONFIG": KUBECONFIG,
        "KUBERNETES_DIR": CACHE,
        "PATH": f"{TOOLS}/bin:{os.environ['PATH']}",
    }
    line = "unshare --cgroup --ipc --mount-proc --net --pid --uts --kill-child".split()
    # The shell is process 1, and reaps the orphans.
    line += ["bash", "-c", '"$@"; exit', "init", sys.executable, __file__, *command]
    try:
        return subprocess.call(line, env=environment, preexec_fn=join_groups)
    finally:
        await_that("the cgroups are removed", lambda: all(map(remove_cgroup, groups)), 60)
        shutil.rmtree(STATE)


def hierarchies():
    """The directory, mount option and relative path of each of this process's cgroups."""
    lines = [line.split(":", 2) for line in Path("/proc/self/cgroup").read_text().splitlines()]
    return [(kind.removeprefix("name="), kind, path[1:]) for _, kind, path in lines if kind]


def remove_cgroup(group):
    for directory, _, _ in os.walk(group, topdown=False):
        os.rmdir(directory)
    return True


def write(path, content):
    Path(path).parent.mkdir(parents=True, exist_ok=True)
    Path(path).write_text(content if isinstance(content, str) else json.dumps(content))
    return path


def start(line):
    words = line.split()
    with open(LOGS / f"{words[0]}.log", "w") as log:
        subprocess.Popen(words, stdout=log, stderr=log, cwd="/run")


def isolate():
    assert os.getppid() == 1 and not run("ip", "route"), "these are not private namespaces"
    for kind, path in ("tmpfs", "/run"), ("sysfs", "/sys"), ("tmpfs", CGROUPS):
        run("mount", "-t", kind, kind, path)
    for name, option, _ in hierarchies():
        option = option.replace("name=", "none,name=")
        run("mount", "--mkdir", "-t", "cgroup", "-o", option, "cgroup", CGROUPS / name)
    run("mount", "--bind", STATE, "/var/lib")
    run("mount", "--bind", LOGS, "/var/log")
    # The kubelet insists on these kernel settings, which no namespace confines.
    for path, text in {
        "/proc/sys/kernel/panic": "10",
        "/proc/sys/kernel/panic_on_oops": "1",
        "/proc/sys/vm/overcommit_memory": "1",
        "/etc/resolv.conf": f"nameserver {api.ADDRESS}\n",
    }.items():
        run("mount", "--bind", write(f"/run/substitutes{path}", text), path)
    for line in (
        "mount --make-rshared /",
        "hostname machine",
        "ip link set lo up",
        # Without an address of its own, a bridge changes it as pods come and go.
        "ip link add cni0 up address 02:00:ac:1e:00:01 type bridge",
        f"ip address add {api.ADDRESS}/24 dev cni0",
        f"ip route add {SERVICES} dev cni0",
    ):
        run(*line.split())


def start_control_plane():
    authority, key = f"{api.CERTIFICATES}/apiserver.crt", "/run/accounts.pem"
    run("openssl", "genpkey", "-algorithm", "RSA", "-out", key)
    cluster = {"server": api.SERVER, "certificate-authority": authority}
    access = {
        "clusters": [{"name": "it", "cluster": cluster}],
        "users": [{"name": "it", "user": {"token": api.TOKEN}}],
        "contexts": [{"name": "it", "context": {"cluster": "it", "user": "it"}}],
        "current-context": "it",
    }
    os.chmod(write(KUBECONFIG, access), 0o600)
    users = write("/run/users.csv", f"{api.TOKEN},campaign,1,system:masters")
    start("etcd")
    start(
        f"kube-apiserver --advertise-address={api.ADDRESS} --cert-dir={api.CERTIFICATES} "
        f"--authorization-mode=RBAC --token-auth-file={users} --watch-cache=false "
        f"--etcd-servers=http://127.0.0.1:2379 --service-cluster-ip-range={SERVICES} "
        f"--service-account-issuer={api.SERVER} --service-account-key-file={key} "
        f"--service-account-signing-key-file={key}"
    )
    await_that("the API serves", lambda: api.by_name("/api/v1/services"), 120)
    common = f"--kubeconfig={KUBECONFIG} --leader-elect=false --secure-port=0"
    start(f"kube-scheduler {common}")
    start(
        f"kube-controller-manager {common} --root-ca-file={authority} "
        f"--service-account-private-key-file={key} --flex-volume-plugin-dir=/run/flex"
    )


def start_runtime():
    bridge = {"type": "bridge", "isDefaultGateway": True, "hairpinMode": True}
    bridge |= {"cniVersion": "1.0.0", "name": "all", "ipam": {"type": "host-local", "subnet": PODS}}
    write("/run/networks/all.conf", bridge)
    settings = f"""
        version = 2
        [plugins."io.containerd.internal.v1.opt"]
        path = "/run/opt"
        [plugins."io.containerd.grpc.v1.cri"]
        restrict_oom_score_adj = true
        sandbox_image = "{BASE_IMAGE}"
        [plugins."io.containerd.grpc.v1.cri".cni]
        bin_dir = "{CNI_PLUGINS}"
        conf_dir = "/run/networks"
    """
    start(f"containerd --config={write('/run/containerd.toml', settings)}")
    await_that("containerd serves", lambda: attempt("ctr", "version").returncode == 0, 60)
    run("ctr", "--namespace=k8s.io", "images", "import", IMAGES)
    profile = json.loads((ROOT / "deploy/seccomp.json").read_text())
    write("/var/lib/kubelet/seccomp/io_uring.json", profile)
    profile["syscalls"] = [it for it in profile["syscalls"] if "io_uring_setup" not in it["names"]]
    write("/var/lib/kubelet/seccomp/epoll.json", profile)


def start_agents():
    settings = {
        "apiVersion": "kubelet.config.k8s.io/v1beta1",
        "kind": "KubeletConfiguration",
        "authentication": {"anonymous": {"enabled": True}},
        "authorization": {"mode": "AlwaysAllow"},
        "clusterDNS": [api.ADDRESS],
        "clusterDomain": "cluster.local",
        "evictionHard": {"nodefs.available": "1Gi"},
        "failCgroupV1": False,
        "failSwapOn": False,
        "imageGCHighThresholdPercent": 100,
        "oomScoreAdj": 0,
        "protectKernelDefaults": True,
        "volumePluginDir": "/run/flex",
    }
    start(
        f"kubelet --config={write('/run/kubelet.json', settings)} --kubeconfig={KUBECONFIG} "
        f"--node-ip={api.ADDRESS} --node-labels=topology.kubernetes.io/zone={ZONE}"
    )
    start(
        f"kube-proxy --kubeconfig={KUBECONFIG} --cluster-cidr={PODS} --conntrack-max-per-core=0 "
        "--oom-score-adj=0"
    )
    zones = f""". {{
        cache {DNS_CACHE_S}
        hosts /dev/null machine {{
            {api.ADDRESS} machine
        }}
        kubernetes cluster.local {{
            kubeconfig {KUBECONFIG}
            ttl {DNS_CACHE_S}
        }}
    }}"""
    start(f"coredns -conf {write('/run/Corefile', zones)}")
    await_that(
        "the node takes pods", lambda: "taints" not in api.call("/api/v1/nodes/machine")["spec"]
    )


if __name__ == "__main__":
    isolate()
    start_control_plane()
    start_runtime()
    start_agents()
    volumes.create_class()
    threading.Thread(target=volumes.serve, daemon=True).start()
    sys.exit(subprocess.call(sys.argv[1:]))
