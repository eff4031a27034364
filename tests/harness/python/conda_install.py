"""Installs a package of conda-forge and its dependencies. Arguments: NAME=VERSION DIRECTORY."""

import asyncio
import os
import sys

from rattler import VirtualPackage, install, solve


async def install_package(package: str, directory: str) -> None:
    records = await solve(["conda-forge"], [package], virtual_packages=VirtualPackage.detect())
    await install(records, directory, show_progress=False)


if __name__ == "__main__":
    asyncio.run(install_package(sys.argv[1], sys.argv[2]))
    # The threads of the library can crash an interpreter that is shutting down.
    os._exit(0)
