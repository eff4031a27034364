"""A machine under QEMU, with two disks and no network device. It needs neither root nor KVM."""

import lzma
import shutil
import subprocess
import time
from typing import NamedTuple

from supplies import HERE, Failure, debian, guest_packages, locate, run

BOOT_SECONDS_MAX = 1800
# TLS handshakes have a low priority, so they time out unless the slow shards leave a CPU spare.
CPUS = 4
DISK_BYTES = 8 << 30
# The last line of a guest's script.
PASSED = "all checks passed"


class Architecture(NamedTuple):
    name: str
    debian_name: str
    conda_name: str
    hardware: str
    boot_options: str


class Kernel(NamedTuple):
    architecture: Architecture
    release: str
    package: str
    # What the guest must find.
    version: str
    page_kib: int = 4
    backend: str = "io_uring"


# Westmere has no AVX, and the Neoverse N1 is the core of Graviton 2.
X86_64 = Architecture(
    "x86_64", "amd64", "linux-64", "-cpu Westmere", "console=ttyS0 no_timer_check tsc=reliable"
)
AARCH64 = Architecture(
    "aarch64", "arm64", "linux-aarch64", "-machine virt -cpu neoverse-n1", "console=ttyAMA0"
)
LINUX_5_10 = Kernel(X86_64, "bullseye", "linux-image-cloud-amd64", "5.10", backend="epoll")
LINUX_6_1 = Kernel(X86_64, "bookworm", "linux-image-cloud-amd64", "6.1")
LINUX_6_12 = Kernel(X86_64, "bookworm", "linux-image-6.12-cloud-amd64", "6.12")
ARM = Kernel(AARCH64, "bookworm", "linux-image-cloud-arm64", "6.1")
ARM_16K = Kernel(AARCH64, "bookworm", "linux-image-6.12-arm64-16k", "6.12", page_kib=16)


class Machine:
    def __init__(self, directory, content=None):
        """Creates the disks. The one with ext4 gets the files in `content`."""
        self.directory = directory
        for name, options in {"ext4": ["-d", content] if content else [], "xfs": []}.items():
            with (directory / name).open("wb") as disk:
                disk.truncate(DISK_BYTES)
            run(f"mkfs.{name}", *options, directory / name)

    def boot(self, kernel, files, command):
        """Runs a shell command with `files` as its root. The power fails once it has passed."""
        architecture = kernel.architecture
        selection = f"{kernel.package} --only linux-image-{kernel.version}."
        tree = debian(kernel.package, kernel.release, architecture, selection)
        copy_modules(tree, files / "modules")
        self.write_initramfs(kernel, files, command)
        options = f"{architecture.boot_options} quiet panic=-1 mitigations=off cryptomgr.notests"
        line = ["timeout", "--foreground", str(BOOT_SECONDS_MAX)]
        line += [locate(f"qemu-system-{architecture.name}"), *architecture.hardware.split()]
        line += "-nodefaults -nic none -display none -serial stdio -no-reboot -m 3G".split()
        line += ["-smp", str(CPUS)]
        line += ["-kernel", next(tree.glob("boot/vmlinuz-*")), "-append", options]
        line += ["-initrd", "initramfs", "-device", "virtio-rng-pci"]
        for disk in ("ext4", "xfs"):
            line += ["-drive", f"if=virtio,format=raw,cache=unsafe,file={disk}"]
        streams = {"stdin": subprocess.DEVNULL, "stdout": subprocess.PIPE, "errors": "replace"}
        with subprocess.Popen(line, cwd=self.directory, **streams) as emulator:
            try:
                for text in emulator.stdout:
                    print(f"{architecture.name} {kernel.version}: {text.rstrip()}", flush=True)
                    if text.strip() == PASSED:
                        return
            finally:
                emulator.terminate()
        raise Failure(f"the guest stopped early, or ran for more than {BOOT_SECONDS_MAX} s")

    def write_initramfs(self, kernel, files, command):
        (files / "bin").mkdir(exist_ok=True)
        shutil.copy(guest_packages(kernel.architecture) / "bin/busybox", files / "bin")
        shutil.copy(HERE / "init.sh", files / "init")
        parameters = f"{kernel.version} {kernel.page_kib} {int(time.time()) + 1} {command}\n"
        (files / "parameters").write_text(parameters)
        run("chmod", "-R", "a+rX", files)
        names = "".join(f"{it.relative_to(files)}\n" for it in sorted(files.rglob("*")))
        archive = f"--file={self.directory}/initramfs"
        run("cpio", "--create", "--format=newc", "--owner=0:0", archive, input=names, cwd=files)


def copy_modules(tree, target):
    """Copies those that are not built in, with names in the order of loading."""
    available = {it.name.split(".")[0].replace("-", "_"): it for it in tree.rglob("*.ko*")}
    target.mkdir(parents=True)

    def copy(name):
        path = available.pop(name.replace("-", "_"), None)
        if path:
            code = lzma.decompress(path.read_bytes()) if path.suffix == ".xz" else path.read_bytes()
            for dependency in run("modinfo", "--field=depends", path).strip().split(","):
                copy(dependency)
            (target / f"{len(list(target.iterdir())):02}-{name}.ko").write_bytes(code)

    for name in "crc32c_generic virtio_pci virtio_blk virtio_rng ext4 xfs overlay".split():
        copy(name)
