"""Finds the pages of the manual that messages cite by their path in a checkout, such as ``docs/how-to/tls.md``."""

import re
from pathlib import Path
from typing import Final

from keystead.errors import NotFoundError
from keystead.primitives import presence

_PACKAGE_DIRECTORY: Final = Path(__file__).parents[1]
_PAGE_PATTERN: Final = re.compile(r"\bdocs/[a-z0-9/-]+\.md\b")


def list_reading_hints(*messages: str) -> list[str]:
    """Return a line for each page that the messages cite, with the command that prints it.

    Returns none in a checkout, where the path itself leads to the page.
    """
    text = " ".join(messages)
    pages = dict.fromkeys(_PAGE_PATTERN.findall(text))
    if not pages or not _is_manual_packaged():
        return []
    hints = [f"to read it: keystead help {page}" for page in pages]
    return [hint for hint in hints if hint not in text]  # a message from another host has its hints already


def find_pages(name: str) -> list[str]:
    """Return the pages whose paths end with ``name``, as in a message or in a link. ``.md`` is optional."""
    root = _locate_manual()
    wanted = f"/{name.lstrip('./').removesuffix('.md')}.md"
    pages = sorted(path.relative_to(root).as_posix() for path in presence.walk(root / "docs"))
    return [page for page in pages if f"/{page}".endswith(wanted)]


def read_page(name: str) -> str:
    """Return the text of the only page that has this name; raises NotFoundError."""
    matches = find_pages(name)
    if not matches:
        raise NotFoundError(f"the manual has no page {name}", "list the guides: keystead help docs/how-to/README.md")
    if len(matches) > 1:
        raise NotFoundError(f"several pages are named {name}", f"choose one of {', '.join(matches)}")
    return (_locate_manual() / matches[0]).read_text(encoding="utf-8")


def _locate_manual() -> Path:
    """Return the directory that contains ``docs``."""
    return _PACKAGE_DIRECTORY if _is_manual_packaged() else _PACKAGE_DIRECTORY.parents[1]


def _is_manual_packaged() -> bool:
    return presence.is_dir(_PACKAGE_DIRECTORY / "docs")
