"""CORS rules of buckets."""

import pytest

from keystead.core.objects.cors import build_cors_headers, check_cors_rules
from keystead.core.objects.documents import encode_document
from keystead.errors import ServiceError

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


def test_an_origin_that_is_listed_before_the_wildcard_may_send_credentials():
    rule = [("AllowedOrigin", PAGE), ("AllowedOrigin", "*"), ("AllowedMethod", "GET")]
    rules = encode_document("CORSConfiguration", {"CORSRule": rule})
    for origin, expected in ((PAGE, (PAGE, "true")), ("https://other.example", ("*", None))):
        found = build_cors_headers(rules, origin, "GET")
        assert (found["Access-Control-Allow-Origin"], found.get("Access-Control-Allow-Credentials")) == expected


@pytest.mark.parametrize(
    ("rule", "code"),
    [
        ({"AllowedOrigin": "https://*.*.example", "AllowedMethod": "GET"}, "InvalidRequest"),
        ({"AllowedOrigin": "*", "AllowedMethod": "GET", "AllowedHeader": "*-*"}, "InvalidRequest"),
        ({"AllowedOrigin": "*", "AllowedMethod": "get"}, "InvalidRequest"),
        ({"AllowedMethod": "GET"}, "MalformedXML"),
    ],
)
def test_rules_that_would_not_match_as_intended_are_rejected(rule, code):
    check_cors_rules(RULES)
    with pytest.raises(ServiceError, match=code):
        check_cors_rules(encode_document("CORSConfiguration", {"CORSRule": rule}))


def test_no_rule_allows_more_headers_than_a_request_can_have():
    rule = {"AllowedOrigin": "*", "AllowedMethod": "GET", "AllowedHeader": "*"}
    rules = encode_document("CORSConfiguration", {"CORSRule": rule})
    assert build_cors_headers(rules, "https://a.example", "GET", ["a"] * 128)
    assert not build_cors_headers(rules, "https://a.example", "GET", ["a"] * 129)
