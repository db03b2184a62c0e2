"""Text of others that terminals and spreadsheets only show."""

import json

from hypothesis import given
from hypothesis import strategies as st

from keystead.core.printable import escape_unprintable, escape_unprintable_json


@given(st.text(st.characters(codec=None)))
def test_output_contains_no_terminal_control_characters(text: str) -> None:
    shown = escape_unprintable(text)
    assert shown.isprintable()
    assert shown == text or not text.isprintable()


@given(st.text())
def test_json_keeps_its_meaning(text: str) -> None:
    line = escape_unprintable_json(json.dumps(text, ensure_ascii=False).encode())
    assert json.loads(line) == text
    assert line.decode().isprintable()


def test_only_unprintable_characters_are_escaped() -> None:
    """Also names of files that are not UTF-8, and characters beyond the first plane."""
    assert escape_unprintable("Zoë 钥匙 \x7f\x9b\n\u2066\u2028\udcff\U000e0001") == (
        r"Zoë 钥匙 \u007f\u009b\u000a\u2066\u2028\udcff\udb40\udc01"
    )
