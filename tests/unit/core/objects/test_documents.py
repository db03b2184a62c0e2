"""The XML documents of the storage service."""

import pytest

from keystead.core.objects.documents import encode_document, parse_document
from keystead.errors import ServiceError


def test_any_name_round_trips_except_for_characters_that_xml_forbids() -> None:
    """Names of objects come from customers."""
    written = encode_document("Key", "</Key>&amp;\r\n\t\x01", "")
    assert parse_document(written).text == "</Key>&amp;\r\n\t?"


@pytest.mark.parametrize(
    "content",
    [
        '<!DOCTYPE a [<!ENTITY b "c">]><a>&b;</a>'.encode("utf-16"),
        '<!DOCTYPE a [<!ENTITY b "c">]><a>&b;</a>'.encode("utf-16-le"),
        b'<?xml version="1.0" encoding="none"?><a/>',
        b'<?xml version="1.0" encoding="big5"?><a/>',
    ],
)
def test_other_encodings_are_refused(content):
    """They can hide a document type, or are unknown to the parser."""
    with pytest.raises(ServiceError, match="MalformedXML"):
        parse_document(content)


def test_a_deeply_nested_document_is_rejected() -> None:
    """What writes it again could not."""
    parse_document(b"<a>" * 10 + b"</a>" * 10)
    with pytest.raises(ServiceError, match="MalformedXML"):
        parse_document(b"<a>" * 2_000 + b"</a>" * 2_000)
