"""The comparison of the manual's transcripts ignores only what varies, and what a page leaves out."""

import pytest

from tests.acceptance.guides import transcripts
from tests.acceptance.guides.transcripts import is_shown, run_transcript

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


@pytest.fixture
def folder(tmp_path, monkeypatch):
    """Return a folder without an installation, and so without secrets to search for."""
    monkeypatch.setattr(transcripts, "search_for_secrets", lambda *_: None)
    return tmp_path


@pytest.mark.parametrize(
    ("shown", "real"),
    [
        ("key/01a2e1f8-425c-40ec-bb82-ec1502312bf1", "key/ffffffff-0000-40ec-bb82-ec1502312bf1"),
        ("01a2e1f8-425c-40ec-bb82-ec1502312bf1.json", "ffffffff-0000-40ec-bb82-ec1502312bf1.json"),
        ("AKIAIOSFODNN7EXAMPLE", "AKIA" + "Q" * 16),
        ("SHA256:" + "x" * 43, "SHA256:" + "Z+/" * 14 + "Z"),
    ],
)
def test_a_command_gets_the_real_value_for_one_that_the_page_shows(shown, real, folder):
    first = (f"echo left out 00ff00ff00ff00ff; echo made {real}", ["...", f"made {shown}"])
    assert run_transcript([first, (f"echo {shown}", [])], folder)[-1] == [real]


def test_a_command_may_fail_only_if_the_page_shows_its_error(folder):
    refusal = "echo keystead: no >&2; false"
    run_transcript([(refusal, ["keystead: no"]), ("echo done >&2; echo it", ["done", "it"])], folder)
    with pytest.raises(AssertionError, match="keystead: no"):
        run_transcript([(refusal, [])], folder)
