"""Finds the pages of the manual that messages cite by their path in a checkout, such as ``docs/how-to/tls.md``."""

import re
from pathlib import Path
from typing import Final

from keystead.errors import NotFoundError

_PACKAGE_DIRECTORY: Final = Path(__file__).parents[1]
_PAGE_PATTERN: Final = re.compile(r"\bdocs/[a-z0-9/-]+\.md\b")


def list_reading_hints(*messages: str) -> list[str]:
    """Return a line for each page that the messages cite, with the command that prints it.

    Returns none in a checkout, where the path itself leads to the page.
    """
    if not _is_manual_packaged():
        return []
    pages = dict.fromkeys(_PAGE_PATTERN.findall(" ".join(messages)))
    return [f"to read it: keystead help {page}" for page in pages]


def read_page(name: str) -> str:
    """Return the page whose path ends with ``name``, as in a message or in a link; raises NotFoundError."""
    root = _PACKAGE_DIRECTORY if _is_manual_packaged() else _PACKAGE_DIRECTORY.parents[1]
    wanted = "/" + name.lstrip("./")
    pages = sorted(path.relative_to(root).as_posix() for path in (root / "docs").rglob("*.md"))
    matches = [page for page in pages if f"/{page}".endswith(wanted)]
    if not matches:
        raise NotFoundError(f"the manual has no page {name}", "list the guides: keystead help docs/how-to/README.md")
    if len(matches) > 1:
        raise NotFoundError(f"several pages are named {name}", f"choose one of {', '.join(matches)}")
    return (root / matches[0]).read_text(encoding="utf-8")


def _is_manual_packaged() -> bool:
    return (_PACKAGE_DIRECTORY / "docs").is_dir()
