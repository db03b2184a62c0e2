"""``make bench`` runs rarely, and its code has no types to check: so some of it runs here."""

from benchmarks import stages
from benchmarks.report import Options


def test_stages_measures_each_process() -> None:
    """With ten rounds, which say nothing about speed."""
    figures = stages.measure(Options(seconds=10 / stages.ROUNDS_PER_SECOND, rounds=1, keys=0))
    assert {figure.name.partition(", ")[2] for figure in figures} == {"authentication", "module", "front end"}
    assert all(figure.value > 0 for figure in figures)
