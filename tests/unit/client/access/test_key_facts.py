"""Where the search for one key begins."""

import pytest

from keystead.client.access.key_facts import _compute_previous_key_id


@pytest.mark.parametrize(
    ("key_id", "previous"),
    [
        ("1234abcd-12ab-34cd-56ef-1234567890aa", "1234abcd-12ab-34cd-56ef-1234567890a9"),
        ("1234abcd-12ab-34cd-5600-000000000000", "1234abcd-12ab-34cd-55ff-ffffffffffff"),
        (f"mrk-1{'0' * 31}", f"mrk-0{'f' * 31}"),
        (f"mrk-{'0' * 32}", ""),
        ("00000000-0000-0000-0000-000000000000", ""),
    ],
)
def test_no_id_lies_between_a_key_and_the_start_of_its_search(key_id, previous):
    assert _compute_previous_key_id(key_id) == previous
