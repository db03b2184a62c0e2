"""The XML documents of the storage service."""

import pytest

from keystead.core.objects.documents import NAMESPACE, encode_document, parse_document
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


@pytest.mark.parametrize(
    ("content", "problem"),
    [
        (b"<a>" + b"<b/>" * 20_000 + b"</a>", "more than 20000 elements"),
        (b"<a>%b</a>" % b"".join(b"<b%d/>" % number for number in range(10_000)), "different names"),
        (b"<a%b/>" % b"".join(b" b%d='>'" % number for number in range(65)), "64 attributes"),
        (b'<?xml version="1.0" encoding="koi8-r"?><a/>', "Use UTF-8"),
        (b"<a:1/>", "not well-formed"),
    ],
    ids=lambda value: value[:20],
)
def test_the_error_names_the_limit(content, problem):
    with pytest.raises(ServiceError, match=problem):
        parse_document(content, 20_000)


def test_only_the_namespace_of_amazon_s3_becomes_part_of_names():
    assert parse_document(b'<a xmlns="%b"><b/></a>' % (b"n" * 50_000))[0].tag == "b"
    assert parse_document(f'<s:a xmlns:s="{NAMESPACE}"><s:b/></s:a>'.encode())[0].tag == f"{{{NAMESPACE}}}b"


def test_text_that_looks_like_attributes_is_not_counted():
    assert parse_document(encode_document("Key", 'a="" ' * 200)).text == 'a="" ' * 200


def test_the_longest_list_of_parts_and_the_densest_stored_rules_are_read():
    part = dict.fromkeys(("PartNumber", "ETag", "ChecksumCRC32", "ChecksumSHA1", "ChecksumSHA256"), 1)
    assert len(parse_document(encode_document("CompleteMultipartUpload", [("Part", part)] * 10_000))) == 10_000
    tag = b"<Tag><Key>a</Key><Value/></Tag>"
    parse_document(b"<And>%b</And>" % (tag * (2**20 // len(tag))))
