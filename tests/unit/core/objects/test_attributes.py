"""What clients learn of objects without reading them."""

import pytest

from keystead.core.objects.attributes import render_attributes
from keystead.core.objects.documents import parse_document
from keystead.core.objects.layout import Part
from keystead.errors import ServiceError

PARTS = (Part(1, 10), Part(4, 20), Part(5, 3))


def render_attribute_elements(**headers):
    """Return the document's elements."""
    headers = {f"x-amz-{name.replace('_', '-')}": value for name, value in headers.items()}
    return parse_document(render_attributes(headers, '"abc-3"', "STANDARD", 33, PARTS))


def test_only_requested_attributes_are_returned():
    """And nothing else."""
    found = render_attribute_elements(object_attributes="ETag, ObjectSize,Checksum")
    assert [element.text for element in found] == ["abc-3", "33"]


def test_parts_come_in_pages():
    """By their numbers in the upload."""
    page = render_attribute_elements(object_attributes="ObjectParts", max_parts="1", part_number_marker="1")[0]
    assert [element.text for element in page.iterfind("{*}Part/*")] == ["4", "20"]
    assert [page.findtext(f"{{*}}{name}") for name in ("PartsCount", "NextPartNumberMarker", "IsTruncated")] == [
        "3",
        "4",
        "true",
    ]


@pytest.mark.parametrize(
    "headers", [{}, {"object_attributes": "Owner"}, {"object_attributes": "ETag", "max_parts": "x"}]
)
def test_unknown_attributes_are_rejected(headers):
    """None is ignored."""
    with pytest.raises(ServiceError, match="InvalidArgument"):
        render_attribute_elements(**headers)
