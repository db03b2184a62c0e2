"""Which bytes a part may be copied from."""

import pytest

from keystead.core.objects.ranges import parse_copy_range
from keystead.errors import ServiceError


def test_a_copied_part_covers_its_whole_source_range():
    assert parse_copy_range("bytes=2-9", 10) == (2, 10)


@pytest.mark.parametrize(
    "text", ["bytes=0-10", "bytes=10-10", "bytes=5-4", "bytes=-5", "bytes=5-", "bytes=0-1,3-4", "0-1"]
)
def test_no_part_is_shorter_than_its_range(text):
    """The copy would lack what nobody misses."""
    with pytest.raises(ServiceError, match="InvalidArgument"):
        parse_copy_range(text, 10)
