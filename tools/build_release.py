"""Builds the files of a release into ``dist``: ``python -m tools.build_release``, in the root of a Git checkout.

The files depend only on the commit that is checked out, so anyone can rebuild them and compare the checksums.
"""

import gzip
import io
import os
import re
import shutil
import subprocess
import sys
import tarfile
from hashlib import sha256
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Final

from tools.sbom import render_sbom

OUTPUT: Final = Path("dist")
CHECKSUM_FILE: Final = "SHA256SUMS"
_CHART: Final = Path("deploy/helm/keystead")
_CLIENT_LIBRARY: Final = Path("client")
_GIT_DEFAULTS: Final = ("core.autocrlf=false", "core.eol=lf", f"core.attributesFile={os.devnull}", "tar.umask=022")
"""Overrides the personal settings that change the content of ``git archive``."""


def build_release(folder: Path) -> None:
    """Write the wheels, the sdist, the chart, the SBOM and their checksums into an empty directory."""
    commit, timestamp = _run_git("log", "-1", "--no-show-signature", "--format=%H %ct").decode().split()
    with TemporaryDirectory(prefix="keystead-release-") as temporary:
        source = Path(temporary)
        # An export has no untracked files. In a checkout, those can be data directories and operator keys.
        extract = ["tar", "--extract", "--preserve-permissions", "--no-same-owner"]
        subprocess.run(extract, input=_run_git("archive", commit), cwd=source, check=True)  # noqa: S603
        _run_hatchling(source, folder)
        (wheel,) = folder.glob("*.whl")
        version = wheel.name.split("-")[1]
        _run_hatchling(source / _CLIENT_LIBRARY, folder, "--target", "wheel")
        _pack_chart(source / _CHART, folder, int(timestamp))
        (folder / f"keystead-{version}.cdx.json").write_text(render_sbom(source, version, commit, int(timestamp)))
    lines = [f"{sha256(path.read_bytes()).hexdigest()}  {path.name}\n" for path in sorted(folder.iterdir())]
    (folder / CHECKSUM_FILE).write_text("".join(lines))


def _run_hatchling(source: Path, folder: Path, *options: str) -> None:
    """Build a project's wheel and sdist, or the target in the options."""
    # The empty environment drops SOURCE_DATE_EPOCH and HATCH_*, so the wheel is the one that pip builds by default.
    command = [sys.executable, "-I", "-m", "hatchling", "build", "--directory", str(folder), *options]
    result = subprocess.run(command, cwd=source, env={}, capture_output=True, text=True, check=False)  # noqa: S603
    if result.returncode != 0:
        sys.exit(f"cannot build {source.name}:\n{result.stderr}")


def _pack_chart(chart: Path, folder: Path, timestamp: int) -> None:
    """Write the archive that Helm installs, with fixed times, owners and modes."""
    (version,) = re.findall(r"^version: (\S+)$", (chart / "Chart.yaml").read_text(), re.MULTILINE)
    packed = io.BytesIO()
    with gzip.GzipFile(fileobj=packed, mode="wb", mtime=0) as stream, tarfile.open(fileobj=stream, mode="w") as archive:
        for path in sorted(filter(Path.is_file, chart.rglob("*"))):
            member = tarfile.TarInfo(str(path.relative_to(chart.parent)))
            member.size, member.mtime = path.stat().st_size, timestamp
            archive.addfile(member, io.BytesIO(path.read_bytes()))
    (folder / f"{chart.name}-{version}.tgz").write_bytes(packed.getvalue())


def _run_git(*arguments: str) -> bytes:
    settings = [word for setting in _GIT_DEFAULTS for word in ("-c", setting)]
    return subprocess.check_output(["git", *settings, *arguments])  # noqa: S603, S607


def main() -> None:
    """Replace ``dist``, so that neither an older file nor an older signature is published by mistake."""
    if not Path(".git").exists():
        sys.exit(f"{Path.cwd()} is not the root of a Git checkout: clone the repository, and run make dist there")
    with TemporaryDirectory(prefix="keystead-dist-") as temporary:
        folder = Path(temporary, OUTPUT)
        folder.mkdir()
        build_release(folder)
        if OUTPUT.exists():
            shutil.rmtree(OUTPUT)
        shutil.move(folder, OUTPUT)
    print((OUTPUT / CHECKSUM_FILE).read_text(), end="")
    if _run_git("status", "--porcelain"):
        print(f"warning: {OUTPUT} has the last commit, without your uncommitted changes")


if __name__ == "__main__":
    main()
