"""The vectors of ``spec/key-record.md``."""

import json
from pathlib import Path

import pytest

from keystead.core.keys.record import KeyRecord, verify_key_record
from keystead.errors import RecordError

FILE = Path(__file__).parents[2] / "spec" / "vectors" / "key-record.json"
VECTORS = {vector["name"]: vector for vector in json.loads(FILE.read_text())}


@pytest.mark.parametrize("name", VECTORS)
def test_vector(name: str) -> None:
    """A valid record opens with all of its parts, any other is refused."""
    vector = VECTORS[name]
    tokens = {int(number): bytes.fromhex(token) for number, token in vector["tokens"].items()}
    attachments = {kind: bytes.fromhex(content) for kind, content in vector["attachments"].items()}
    record = KeyRecord(b"sealed", tokens, attachments)
    if vector["outcome"] == "ok":
        key = verify_key_record(bytes.fromhex(vector["head"]), record)
        assert (key.tokens, key.attachments) == (tokens, attachments)
        return
    with pytest.raises(RecordError):
        verify_key_record(bytes.fromhex(vector["head"]), record)
