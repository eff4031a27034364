"""Unpacks Debian packages of any release and architecture, and prints their directory.

It needs apt and Debian's keyring, but no root: nothing is installed, and no script of a package
runs. The result is cached in CORELANE_DEBIAN_DIR (target/debian) until a package is updated.
"""

import argparse
import fcntl
import os
import shutil
import subprocess
import sys
import tempfile
import time
from pathlib import Path

ROOT = Path(__file__).resolve().parents[3]
CACHE = Path(os.environ.get("CORELANE_DEBIAN_DIR", ROOT / "target/debian")).resolve()
MIRROR = os.environ.get("CORELANE_DEBIAN_MIRROR", "http://deb.debian.org")
KEYRING = "/usr/share/keyrings/debian-archive-keyring.gpg"
# An image must get the security updates of its day.
INDEX_AGE_SECONDS_MAX = 6 * 3600
TIMEOUT_SECONDS = 3600


def run(*line: str | Path, cwd: Path | None = None) -> str:
    done = subprocess.run(
        line, cwd=cwd, capture_output=True, text=True, timeout=TIMEOUT_SECONDS, check=False
    )
    if done.returncode != 0:
        sys.exit(f"{' '.join(map(str, line))} failed:\n{done.stdout}{done.stderr}")
    return done.stdout


def prepare_apt(home: Path, release: str, architecture: str) -> list[str]:
    """Returns an apt-get with a current index of its own, for which nothing is installed."""
    for directory in ("lists/partial", "archives/partial", "none"):
        (home / directory).mkdir(parents=True, exist_ok=True)
    (home / "status").touch()
    settings = {
        "APT::Architecture": architecture,
        "APT::Architectures": architecture,
        "APT::Install-Recommends": "false",
        "Acquire::Languages": "none",
        "Acquire::Retries": "3",
        "Dir::Cache": home,
        "Dir::Cache::pkgcache": "index.bin",
        "Dir::Etc::SourceList": home / "sources.list",
        "Dir::Etc::SourceParts": home / "none",
        "Dir::State": home,
        "Dir::State::status": home / "status",
    }
    # The machine's proxy settings apply, but its hooks would act on its own index.
    hooks = "".join(f"#clear APT::Update::Post-Invoke{it};\n" for it in ("", "-Success"))
    (home / "apt.conf").write_text(hooks)
    apt = ["apt-get", "-qq", f"--config-file={home}/apt.conf"]
    apt += [f"--option={key}={value}" for key, value in settings.items()]
    updated = home / "updated"
    if not updated.exists() or time.time() - updated.stat().st_mtime > INDEX_AGE_SECONDS_MAX:
        source = f"deb [signed-by={KEYRING} target=Packages] {MIRROR}/debian"
        lines = [f"{source}{it} {release}{it} main\n" for it in ("", "-security")]
        (home / "sources.list").write_text("".join(lines))
        run(*apt, "--error-on=any", "update")
        updated.touch()
    return apt


def resolve(apt: list[str], packages: list[str], prefixes: list[str]) -> list[str]:
    """The file names of the packages and their dependencies, which include the versions."""
    lines = run(*apt, "--print-uris", "install", *packages).splitlines()
    files = sorted(line.split()[1] for line in lines if line.startswith("'"))
    return [it for it in files if it.startswith(tuple(prefixes))]


def unpack(apt: list[str], files: list[str], tree: Path) -> None:
    with tempfile.TemporaryDirectory(dir=tree.parent) as name:
        scratch = Path(name)
        run(*apt, "download", *(it.split("_")[0] for it in files), cwd=scratch)
        status = ""
        for file in files:
            run("dpkg-deb", "--extract", scratch / file, scratch / "tree")
            status += run("dpkg-deb", "--field", scratch / file)
            status += "Status: install ok installed\n\n"
        # dpkg and vulnerability scanners find the versions here.
        (scratch / "tree/var/lib/dpkg").mkdir(parents=True, exist_ok=True)
        (scratch / "tree/var/lib/dpkg/status").write_text(status)
        if tree.exists():
            shutil.rmtree(tree)
        (scratch / "tree").rename(tree)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("name", help="of the directory")
    parser.add_argument("release")
    parser.add_argument("architecture")
    parser.add_argument("packages", nargs="+")
    parser.add_argument("--only", nargs="+", default=[""], help="prefixes of the packages to keep")
    options = parser.parse_args()
    if not (shutil.which("apt-get") and Path(KEYRING).exists()):
        sys.exit("Debian's packages need apt and debian-archive-keyring")
    os.umask(0o022)
    home = CACHE / f"{options.release}-{options.architecture}"
    home.mkdir(parents=True, exist_ok=True)
    tree, stamp = home / options.name, home / f"{options.name}.stamp"
    with (home / "lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        apt = prepare_apt(home / "apt", options.release, options.architecture)
        files = resolve(apt, options.packages, options.only)
        if not (tree.exists() and stamp.exists() and stamp.read_text().split() == files):
            stamp.unlink(missing_ok=True)
            unpack(apt, files, tree)
            stamp.write_text("\n".join(files))
    print(tree)


if __name__ == "__main__":
    main()
