"""CORS rules of buckets."""

import pytest

from keystead.core.objects.cors import build_cors_headers
from keystead.core.objects.documents import encode_document

PAGE = "https://app.example"
RULES = encode_document(
    "CORSConfiguration",
    [
        ("CORSRule", [("AllowedOrigin", "https://*.example"), ("AllowedMethod", "PUT"), ("AllowedHeader", "X-Amz-*")]),
        ("CORSRule", [("AllowedOrigin", "*"), ("AllowedMethod", "GET"), ("ExposeHeader", "ETag")]),
    ],
)


@pytest.mark.parametrize(
    ("origin", "method", "headers", "allowed"),
    [
        (PAGE, "PUT", [], PAGE),
        (PAGE, "PUT", ["x-amz-date"], PAGE),
        (PAGE, "PUT", ["x-amz-date", "content-type"], None),
        (PAGE, "GET", [], "*"),
        (PAGE, "DELETE", [], None),
        ("https://.example", "PUT", [], "https://.example"),
        ("https://app.example.net", "PUT", [], None),
        ("https:/.example", "PUT", [], None),
    ],
)
def test_a_page_reads_what_one_rule_allows(origin, method, headers, allowed):
    """Origin, method and headers together."""
    assert build_cors_headers(RULES, origin, method, headers).get("Access-Control-Allow-Origin") == allowed


def test_a_page_sees_the_headers_that_the_rule_exposes():
    """Such as the ETag, which it needs to complete an upload. Caches keep answers for several origins apart."""
    found = build_cors_headers(RULES, PAGE, "GET")
    assert found["Access-Control-Expose-Headers"] == "ETag"
    assert "Origin" in found["Vary"]
