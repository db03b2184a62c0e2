"""Replace a directory with programs from conda-forge. ``CONDA_FORGE_MIRROR`` can give the URL of a mirror.

py-rattler is a wheel, so it is locked by hash, and contributors need not install micromamba. It does not read
``.condarc``. The conda packages are not locked by hash: the lists of programs pin their versions, and their libraries
are resolved at each installation.
"""

import argparse
import asyncio
import os
import shutil
import sys
from pathlib import Path

import rattler
from rattler.exceptions import GatewayError, InstallerError, SolverError


async def install_packages(
    packages: list[str], directory: Path, final_path: Path | None, platform: str | None = None
) -> None:
    """Install packages and their dependencies, without running their installation scripts."""
    channel = os.environ.get("CONDA_FORGE_MIRROR") or "conda-forge"
    if platform is None:
        records = await rattler.solve([channel], packages, virtual_packages=rattler.VirtualPackage.detect())
    else:
        records = await rattler.solve([channel], packages, platforms=[platform, "noarch"])
    # An interrupted installation may have left incomplete packages.
    shutil.rmtree(directory, ignore_errors=True)
    await rattler.install(
        records,
        directory,
        platform=platform and rattler.Platform(platform),
        execute_link_scripts=False,
        show_progress=False,
        alternative_target_prefix=final_path,
    )


def main() -> None:
    """Install the packages that the command line names."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--replace", type=Path, required=True, help="the directory to delete and install into")
    parser.add_argument("--final-path", type=Path, help="where the programs will run, if they are copied elsewhere")
    parser.add_argument("--platform", help="install for another system, such as win-64")
    parser.add_argument("packages", nargs="+", help="for example nodejs=26.10.0")
    options = parser.parse_args()
    print(f"installing from conda-forge: {' '.join(options.packages)}", flush=True)
    try:
        asyncio.run(
            install_packages(options.packages, options.replace.absolute(), options.final_path, options.platform)
        )
    except (GatewayError, InstallerError, SolverError) as error:
        sys.exit(
            f"cannot install {' '.join(options.packages)} from conda-forge: {error}\n"
            "check the versions, the free disk space and the network, or set CONDA_FORGE_MIRROR to the URL of a mirror"
        )


if __name__ == "__main__":
    main()
    # Skip the interpreter's shutdown, during which Rattler's threads sometimes cause a segmentation fault.
    os._exit(0)
