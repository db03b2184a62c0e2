"""A map that has moved to a file answers as a dictionary does."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from keystead.persistence import spilling_map
from keystead.persistence.spilling_map import SpillingMap

KEYS = st.tuples(st.sampled_from("abc"), st.integers(-1, 3))


@given(st.lists(st.tuples(KEYS, st.none() | st.binary(max_size=3))), KEYS)
def test_it_answers_as_a_dictionary_does(items, other):
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(spilling_map, "_MAX_MEMORY_BYTES", 250)
        spilled, expected = SpillingMap(None, tuple[str, int], bytes | None), dict(items)
        spilled.update(items)
    assert (dict(spilled), len(spilled), bool(spilled)) == (expected, len(expected), bool(expected))
    assert (other in spilled) == (other in expected)


def test_its_file_has_no_name_and_outlasts_its_directory(tmp_path):
    spilled = SpillingMap(tmp_path, int, bytes)
    spilled.update((number, number.to_bytes(2) * 1000) for number in range(2000))
    tmp_path.rmdir()
    assert all(value == number.to_bytes(2) * 1000 for number, value in spilled.items())


def test_only_a_large_map_needs_a_disk(tmp_path):
    spilled = SpillingMap(tmp_path / "missing", int, bytes)
    spilled[0] = b"small"
    with pytest.raises(FileNotFoundError):
        spilled[1] = bytes(2**20)
