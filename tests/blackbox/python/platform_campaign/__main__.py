"""Runs the files of `cargo xtask dist --all` in emulated machines.

Arguments: DIRECTORY [SCENARIO...]. See docs/contributing/campaigns.md.
"""

import shutil
import sys
import tempfile
import time
from pathlib import Path

from machine import ARM, ARM_16K, LINUX_5_10, LINUX_6_1, LINUX_6_12, Machine
from supplies import HERE, ROOT, Failure, copy_debian_system, copy_oldest_libraries, run


def release_file(directory, pattern):
    names = (directory / "SHA256SUMS").read_text().split()[1::2]
    found = [directory / it for it in names if Path(it).match(pattern)]
    if len(found) != 1:
        raise Failure(f"{directory}/SHA256SUMS must list exactly one {pattern}")
    return found[0]


def cluster(directory, scratch, *kernels):
    """Each machine continues on the disks that the one before it left without a clean stop."""
    machine = Machine(scratch)
    request = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -noenc -subj /CN=node"
    request += " -addext subjectAltName=IP:127.0.0.1 -keyout key.pem -out certificate.pem"
    run(*request.split(), cwd=scratch)
    for earlier_boots, kernel in enumerate(kernels):
        files = Path(tempfile.mkdtemp(dir=scratch))
        tarball = release_file(directory, f"*-linux-{kernel.architecture.name}.tar.gz")
        run("tar", "-xf", tarball, "--strip-components=1", "--wildcards", "*/bin", cwd=files)
        copy_oldest_libraries(kernel.architecture, files)
        for file in (HERE / "cluster.sh", scratch / "key.pem", scratch / "certificate.pem"):
            shutil.copy(file, files)
        machine.boot(kernel, files, f"sh /cluster.sh {kernel.backend} {earlier_boots}")


def install(directory, scratch, kernel):
    architecture, system = kernel.architecture, scratch / "system"
    copy_debian_system(architecture, system)
    for name, pattern in {
        "corelane.deb": f"*_{architecture.debian_name}.deb",
        "corelane.rpm": f"*.{architecture.name}.rpm",
        "image.tar": f"*-image-{architecture.name}.tar",
    }.items():
        shutil.copy(release_file(directory, pattern), system / name)
    shutil.copy(HERE / "install.sh", system)
    shutil.copy(ROOT / "deploy/seccomp.json", system)
    shutil.copy(HERE / "campaign.service", system / "etc/systemd/system")
    command = "exec switch_root /mnt/ext4 /lib/systemd/systemd --unit=campaign.service"
    Machine(scratch, system).boot(kernel, scratch / "files", command)


SCENARIOS = {
    "kernels": (cluster, LINUX_5_10, LINUX_6_1, LINUX_6_12),
    "arm": (cluster, ARM, LINUX_6_1),
    "arm_large_pages": (cluster, ARM_16K, LINUX_6_12),
    "install": (install, LINUX_6_1),
    "install_on_arm": (install, ARM_16K),
}


def main():
    names = sys.argv[2:] or list(SCENARIOS)
    if len(sys.argv) < 2 or set(names) - set(SCENARIOS):
        sys.exit(f"{__doc__}Scenarios: {', '.join(SCENARIOS)}")
    directory, failed = Path(sys.argv[1]).resolve(), []
    run("sha256sum", "--check", "SHA256SUMS", cwd=directory)
    for name in names:
        (scenario, *kernels), started = SCENARIOS[name], time.monotonic()
        try:
            with tempfile.TemporaryDirectory(prefix="platform-") as scratch:
                scenario(directory, Path(scratch), *kernels)
            print(f"{name} passed in {time.monotonic() - started:.0f} s", flush=True)
        except Failure as failure:
            print(f"{name} failed: {failure}", flush=True)
            failed.append(name)
    if failed:
        sys.exit(f"failed: {', '.join(failed)}")


main()
