"""Reads the shipped alerting rules."""

import re
from pathlib import Path

_RULES_FILE = Path(__file__).parents[1] / "deploy" / "prometheus" / "keystead.rules.yml"
_TERM_PATTERN = re.compile(r"(\w+) > 0|increase\((\w+)\[\w+\]\) > 0")


def list_triggering_metrics(alert: str) -> set[str]:
    """Return the metrics of an alert that fires when any of them rises above 0. Fails for any other kind of alert."""
    (expression,) = re.findall(rf"- alert: {alert}\n +expr: (.+)", _RULES_FILE.read_text())
    terms = [_TERM_PATTERN.fullmatch(term) for term in expression.split(" or ")]
    assert all(terms), expression
    return {term[1] or term[2] for term in terms}
