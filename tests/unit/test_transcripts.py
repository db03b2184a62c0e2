"""The comparison of the manual's transcripts ignores only what varies, and what a page leaves out."""

import pytest

from tests.acceptance.guides.transcripts import is_shown

PRINTED = ["backup of 2031-05-06T01:02:03+00:00, 1 min 5 s ago, domain 00ff00ff00ff00ff", "note", "proved (keys: 3)"]
FIRST_LINE = "backup of 2027-01-04T18:31:10+00:00, 3 s ago, domain 2f517bf15fa21085"


@pytest.mark.parametrize(
    ("shown", "matches"),
    [
        ([FIRST_LINE, "note", "proved (keys: 3)"], True),
        (["...", FIRST_LINE, "...", "proved (keys: ...)", "..."], True),
        ([FIRST_LINE, "proved (keys: 3)"], False),
        (["...", "proved (keys: 2)"], False),
        (["...", "proved (keys: 3)", "note"], False),
        (["backup ... (keys: 3)"], False),
    ],
)
def test_a_transcript_matches_only_the_same_words_in_the_same_order(shown, matches):
    assert is_shown(PRINTED, shown) == matches
