"""Processes of this version and of the last release understand each other's messages."""

import json
from collections.abc import Callable

import pytest

from keystead.core.protocols.module_session import messages, work
from tests.release_files import find_last_release_file

RELEASED_MESSAGES = json.loads(find_last_release_file("*/messages.json").read_text())
DECODERS: dict[str, Callable[[bytes], object]] = {
    "calls": messages.decode_call,
    "replies": messages.decode_reply,
    "work": work.decode_request_frame,
    "outcomes": work.decode_response_frame,
}


@pytest.mark.parametrize("kind", DECODERS)
def test_messages_of_the_last_release_are_unchanged(kind: str) -> None:
    """Decoders accept only what this version would send, so an additional field fails here.

    A new message needs a number of its own instead (``RECIPES.md``).
    """
    assert RELEASED_MESSAGES[kind]
    for message in RELEASED_MESSAGES[kind]:
        DECODERS[kind](bytes.fromhex(message))
