"""Lays out tables without borders. rich takes 40 ms to load, and a millisecond for each row."""

from collections.abc import Iterator, Sequence
from itertools import zip_longest
from typing import Final

from rich.cells import cell_len, chop_cells

UNLIMITED_WIDTH: Final = 10_000
"""A width, in columns, that no line reaches."""
_PADDING_COLUMNS: Final = 2
"""A space on each side of a cell."""


def format_rows(rows: Sequence[Sequence[str]], max_width: int = UNLIMITED_WIDTH) -> list[str]:
    """Return the text of each row. The cells must be escaped, and may have several lines."""
    widths = _fit_widths([_measure_column(column) for column in zip(*rows, strict=True)], max_width)
    return ["".join(_format_row(row, widths)) for row in rows]


def _measure_column(cells: Sequence[str]) -> int:
    lines = "\n".join(cells).split("\n")
    return max(map(_measure_line, lines))


def _measure_line(line: str) -> int:
    return len(line) if line.isascii() else cell_len(line)


def _fit_widths(widths: Sequence[int], max_width: int) -> list[int]:
    """Narrow the widest columns until the table fits."""
    available = max_width - _PADDING_COLUMNS * len(widths)
    limit = min(max(widths), max_width)
    while limit > 1 and sum(min(width, limit) for width in widths) > available:
        limit -= 1
    return [min(width, limit) for width in widths]


def _format_row(cells: Sequence[str], widths: Sequence[int]) -> Iterator[str]:
    """Yield the lines of a row."""
    for pieces in zip_longest(*map(_wrap_cell, cells, widths, strict=False), fillvalue=""):
        yield " " + "  ".join(map(_pad_line, pieces, widths, strict=False)) + " \n"


def _wrap_cell(cell: str, width: int) -> list[str]:
    if "\n" not in cell and _measure_line(cell) <= width:
        return [cell]
    return [piece for line in cell.split("\n") for piece in chop_cells(line, width)]


def _pad_line(line: str, width: int) -> str:
    return line + " " * (width - _measure_line(line))
