"""``keystead status`` says how far back lookups reach."""

import pytest

from keystead.admin.status.event_reach import describe_event_reach


@pytest.mark.parametrize(
    ("seconds", "text"),
    [(2, "less than a minute"), (90, "1.5 minutes"), (3600, "1.0 hours"), (99 * 86_400, "99.0 days")],
)
def test_the_unit_fits_the_reach(seconds: int, text: str) -> None:
    assert f"reach back {text}, to" in describe_event_reach(1, 1 + seconds * 1000)
