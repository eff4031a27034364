"""The programs and images that the node needs. It cannot download anything itself."""

import os
import shutil
import sys
import tempfile
from pathlib import Path

from process import run

ROOT = Path(__file__).resolve().parents[4]
VERSION = os.environ.get("KUBERNETES_VERSION", "1.34")
CACHE = Path(os.environ.get("KUBERNETES_DIR", ROOT / "target/kubernetes" / VERSION)).resolve()
TOOLS = CACHE / "tools"
IMAGES = CACHE / "images.tar"
PREVIOUS_SOURCE = CACHE / "previous"
BASE_IMAGE = "localhost/base:latest"
REPOSITORY = "localhost/corelane"
IMAGE_PATH = "/usr/local/bin:/usr/sbin:/usr/bin"
CNI_PLUGINS = "/usr/lib/cni"


def check_machine():
    programs = "conntrack containerd debootstrap ip iptables micromamba openssl podman runc strip"
    missing = [it for it in [*programs.split(), f"{CNI_PLUGINS}/bridge"] if not shutil.which(it)]
    if os.geteuid() != 0:
        missing.append("root")
    if not Path("/sys/fs/cgroup/memory/tasks").exists():
        missing.append("cgroup v1")
    if missing:
        sys.exit(f"the Kubernetes campaign needs {', '.join(missing)}")


def install_tools():
    CACHE.mkdir(parents=True, exist_ok=True)
    if not TOOLS.exists():
        packages = [f"kubernetes-{part}={VERSION}" for part in ("client", "server")]
        packages += ["coredns", "etcd", "kubernetes-helm"]
        run("micromamba", "create", "--yes", "--channel=conda-forge", "--prefix", TOOLS, *packages)


def build_images(binary, commit, previous_binary):
    """Each binary goes into the Dockerfile of its own commit."""
    with tempfile.TemporaryDirectory(prefix="images-") as name:
        scratch = Path(name)
        shutil.rmtree(PREVIOUS_SOURCE, ignore_errors=True)
        run("git", "archive", "--output", scratch / "source.tar", commit, "deploy", cwd=ROOT)
        shutil.unpack_archive(scratch / "source.tar", PREVIOUS_SOURCE)
        podman = (
            f"podman --root={scratch}/store --runroot={scratch}/run --storage-driver=overlay "
            "--storage-opt=overlay.skip_mount_home=true --runtime=runc --cgroup-manager=cgroupfs "
            "--events-backend=none"
        ).split()
        # The base has the image's packages, so the builds need no package sources.
        excluded = ["--exclude=*.deb", "--exclude=sources.list", "--exclude=./usr/share/locale"]
        run("tar", *excluded, "-cf", scratch / "base.tar", "-C", base_tree(), ".")
        # It also serves as the sandbox of every pod.
        changes = ['--change=CMD ["sleep", "inf"]', f"--change=ENV PATH={IMAGE_PATH}"]
        run(*podman, "import", *changes, scratch / "base.tar", BASE_IMAGE)
        builds = {
            f"{REPOSITORY}:current": (ROOT, binary),
            f"{REPOSITORY}:previous": (PREVIOUS_SOURCE, previous_binary),
        }
        context = scratch / "context"
        context.mkdir()
        for tag, (source, program) in builds.items():
            run("strip", "--strip-debug", "-o", context / "corelane", program)
            options = (
                f"--tag={tag} --build-arg=BINARY=prebuilt --build-arg=BASE_IMAGE={BASE_IMAGE} "
                "--pull=never --network=host --ulimit=nofile=1024:1024 --ulimit=nproc=4096:4096"
            )
            run(*podman, "build", *options.split(), "-f", source / "deploy/Dockerfile", context)
        IMAGES.unlink(missing_ok=True)
        run(*podman, "save", "--multi-image-archive", "--output", IMAGES, BASE_IMAGE, *builds)


def base_tree():
    tree, partial = CACHE / "base", CACHE / "base.partial"
    if not tree.exists():
        shutil.rmtree(partial, ignore_errors=True)
        packages = "--include=ca-certificates,curl"
        run("debootstrap", "--variant=minbase", packages, "bookworm", partial)
        partial.rename(tree)
    return tree
