"""Results and their output."""

from collections.abc import Sequence
from dataclasses import asdict, dataclass

import msgspec


@dataclass(frozen=True, slots=True, kw_only=True)
class Options:
    """The options of the command line."""

    seconds: float
    """How long one load lasts."""
    rounds: int
    """How often a load is repeated; the median counts."""
    keys: int
    """The number of keys to store before measuring."""
    against: str | None = None
    """The commit with which ``release`` compares; None for the last release."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Figure:
    """One result."""

    name: str
    value: float
    unit: str
    ratio: float | None = None
    """The ratio to the benchmark's baseline in the same run; for ``path``, the bare echo of the same round."""
    goal: str = ""
    """The target, in words."""


def format_table(title: str, figures: Sequence[Figure]) -> str:
    """Return the figures as an aligned table."""
    width = max([len(figure.name) for figure in figures] + [len(title)])
    lines = [f"{title:<{width}}  {'measured':>12} {'':<10} {'ratio':>6}  goal"]
    lines += [_format_row(figure, width) for figure in figures]
    return "\n".join(lines)


def format_json(sections: dict[str, Sequence[Figure]]) -> str:
    """Return all figures as one JSON object, by benchmark."""
    return msgspec.json.encode(
        {name: [asdict(figure) for figure in figures] for name, figures in sections.items()}
    ).decode()


def _format_row(figure: Figure, width: int) -> str:
    ratio = "" if figure.ratio is None else f"{figure.ratio:.2f}"
    value = f"{figure.value:,.0f}" if figure.value >= 1000 else f"{figure.value:,.2f}"
    return f"{figure.name:<{width}}  {value:>12} {figure.unit:<10} {ratio:>6}  {figure.goal}".rstrip()
