"""The vectors of ``spec/continuous-backup.md``."""

import json
from pathlib import Path

import pytest

from keystead import errors
from keystead.core.backup.segments import SEGMENT_CODEC, derive_stream_id, open_segment

FILE = Path(__file__).parents[2] / "spec" / "vectors" / "backup-segment.json"
VECTORS = {vector["name"]: vector for vector in json.loads(FILE.read_text())}


@pytest.mark.parametrize("name", VECTORS)
def test_a_segment_opens_only_unchanged_and_in_its_place(name: str) -> None:
    vector = VECTORS[name]
    key, stored = bytes.fromhex(vector["stream_key"]), bytes.fromhex(vector["stored"])
    assert derive_stream_id(key) == vector["stream_id"]
    if vector["outcome"] == "ok":
        assert SEGMENT_CODEC.encode(open_segment(key, vector["number"], stored)).hex() == vector["content"]
    else:
        with pytest.raises(getattr(errors, vector["outcome"])):
            open_segment(key, vector["number"], stored)
