"""What the generated reference pages have in common."""

import re
from collections.abc import Iterable, Sequence
from typing import Final

GENERATED_NOTICE: Final = "\nGenerated from the program by `tools/render_reference.py`.\n"


def render_table(titles: Sequence[str], rows: Iterable[Sequence[str]]) -> str:
    """Return a table. The cells must be escaped already."""
    lines = [titles, ["---"] * len(titles), *rows]
    return "".join(map(_render_row, lines))


def _render_row(cells: Sequence[str]) -> str:
    text = re.sub(r"\s*\n\s*", " ", " | ".join(cells))  # a line break would end the table
    return f"| {text} |\n"
