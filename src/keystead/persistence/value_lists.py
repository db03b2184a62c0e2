"""Builds the ``VALUES`` lists of statements that handle many rows at once."""

from collections.abc import Sequence, Sized

from keystead.persistence.database import Value


def build_placeholders(rows: int, *types: str) -> str:
    """Return the placeholders for ``rows`` rows of values. The first row declares their types."""
    first = ", ".join(f"CAST(? AS {sql_type})" for sql_type in types)
    return ", ".join([f"({first})", *[f"({', '.join('?' * len(types))})"] * (rows - 1)])


def round_up_row_count(rows: Sized) -> int:
    """Return the number of rows, rounded up to a power of two.

    Each length of a list makes a different statement, which every connection has to prepare and cache.
    """
    return 1 << (len(rows) - 1).bit_length() if rows else 0


def flatten_rows(rows: Sequence[Sequence[Value]], filler: Value = None) -> list[Value]:
    """Return the parameters for ``round_up_row_count(rows)`` rows. The added rows hold only ``filler``."""
    values = [value for row in rows for value in row]
    if rows:
        values += [filler] * (len(rows[0]) * (round_up_row_count(rows) - len(rows)))
    return values
