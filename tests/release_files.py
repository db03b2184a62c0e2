"""Finds the files of released versions (``releases/README.md``)."""

from pathlib import Path

RELEASES = Path(__file__).parent / "releases"


def find_last_release_file(pattern: str, releases: Path = RELEASES) -> Path:
    """Return the match of the newest release. As text, release 10 would sort before release 9."""
    return max(releases.glob(pattern), key=lambda path: int(path.parent.name))
