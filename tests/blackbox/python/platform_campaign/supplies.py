"""The libraries and programs of the guests, from Debian and conda-forge."""

import os
import shutil
import subprocess
import sys
from pathlib import Path

HERE = Path(__file__).resolve().parent
ROOT = HERE.parents[3]
TIMEOUT_SECONDS = 3600
SYSTEM_PACKAGES = (
    "base-files base-passwd bash coreutils crun dash diffutils dpkg grep libc-bin libssl3 libzstd1 "
    "passwd podman rpm sed systemd util-linux"
)


class Failure(Exception):
    pass


def locate(program):
    found = shutil.which(program, path=f"{os.environ['PATH']}:/usr/sbin:/sbin")
    if not found:
        raise Failure(f"{program} is missing; see docs/contributing/campaigns.md")
    return found


def run(program, *arguments, **options):
    line = [locate(program), *map(str, arguments)]
    done = subprocess.run(line, capture_output=True, text=True, timeout=TIMEOUT_SECONDS, **options)
    if done.returncode != 0:
        raise Failure(f"{' '.join(line)} failed:\n{done.stdout}{done.stderr}")
    return done.stdout


def debian(name, release, architecture, selection):
    script = ROOT / "tests/harness/python/debian_unpack.py"
    arguments = [name, release, architecture.debian_name, *selection.split()]
    return Path(run(sys.executable, script, *arguments).rstrip())


def guest_packages(architecture):
    return debian("guest", "bookworm", architecture, "busybox-static libgcc-s1 libssl3 libzstd1")


def copy_oldest_libraries(architecture, root):
    """The glibc of RHEL 9, OpenSSL 3.0, and a zstd and libgcc that are older than RHEL 9's."""
    current = guest_packages(architecture)
    old = "libgcc-s1 libzstd1"
    old = debian("old-libraries", "bullseye", architecture, f"{old} --only {old}")
    glibc = current.parents[1] / f"glibc-{architecture.debian_name}"
    sysroot = glibc / f"{architecture.name}-conda-linux-gnu/sysroot"
    if not sysroot.exists():
        package = f"sysroot_{architecture.conda_name}=2.34"
        run("micromamba", "create", "--yes", "--channel=conda-forge", "--prefix", glibc, package)
    (root / "lib64").mkdir()
    (root / "lib").symlink_to("lib64")
    for tree, patterns in {
        sysroot: "ld-linux-*.so.? libc.so.6 libm.so.6 libpthread.so.0",
        current: "libcrypto.so.3 libssl.so.3",
        old: "libgcc_s.so.1 libzstd.so.1",
    }.items():
        for pattern in patterns.split():
            shutil.copy(next(tree.rglob(pattern)), root / "lib64")


def copy_debian_system(architecture, root):
    """Debian 12 with systemd, dpkg, rpm and Podman."""
    run("cp", "-a", debian("system", "bookworm", architecture, SYSTEM_PACKAGES), root)
    # The packages' scripts have not run, and would write these.
    for name in ("group", "passwd"):
        shutil.copy(root / f"usr/share/base-passwd/{name}.master", root / "etc" / name)
    (root / "etc/hosts").write_text("127.0.0.1 localhost\n")
    for name in ("login.defs", "machine-id", "resolv.conf"):
        (root / "etc" / name).touch()
