"""Evaluates a bucket's CORS rules, which decide whether web pages of another origin may read a response."""

from collections.abc import Collection
from typing import Final
from xml.etree.ElementTree import Element

from keystead.core.objects.documents import build_malformed_xml_error, parse_document
from keystead.errors import ServiceError

CORS_METHODS: Final = ("GET", "HEAD", "PUT", "POST", "DELETE")
_MAX_RULES: Final = 100
_MAX_REQUESTED_HEADERS: Final = 128
"""No request can have more. Anyone can list headers, and each is compared with every pattern of the rules."""
_VARY_HEADER_VALUE: Final = "Origin, Access-Control-Request-Headers, Access-Control-Request-Method"


def check_cors_rules(document: bytes) -> None:
    """Raise ServiceError for new CORS rules that Amazon S3 would reject.

    This check is not left to the object store behind Keystead, because some object stores accept such rules.
    """
    rules = parse_document(document).findall("{*}CORSRule")
    if not 0 < len(rules) <= _MAX_RULES:
        raise build_malformed_xml_error()
    for rule in rules:
        if rule.find("{*}AllowedOrigin") is None or rule.find("{*}AllowedMethod") is None:
            raise build_malformed_xml_error()
        if unknown := set(_list_element_texts(rule, "AllowedMethod")).difference(CORS_METHODS):
            raise ServiceError("InvalidRequest", f"Found unsupported HTTP method in CORS config: {min(unknown)}")
        for name in ("AllowedOrigin", "AllowedHeader"):
            for pattern in _list_element_texts(rule, name):
                if pattern.count("*") > 1:
                    raise ServiceError("InvalidRequest", f'{name} "{pattern}" can not have more than one wildcard.')


def build_cors_headers(rules: bytes, origin: str, method: str, headers: Collection[str] = ()) -> dict[str, str]:
    """Return the CORS response headers of the first matching rule, or none if no rule matches.

    ``headers`` are the lower-case names of the request headers that the browser wants to send. Raises ServiceError for
    malformed rules.
    """
    if len(headers) > _MAX_REQUESTED_HEADERS:
        return {}
    for rule in parse_document(rules).iterfind("{*}CORSRule"):
        origins, methods, allowed = (
            _list_element_texts(rule, f"Allowed{name}") for name in ("Origin", "Method", "Header")
        )
        matched_origin = next((pattern for pattern in origins if _matches_pattern(pattern, origin)), None)
        if (
            method in methods
            and matched_origin is not None
            and all(any(_matches_pattern(pattern.lower(), name) for pattern in allowed) for name in headers)
        ):
            allows_any_origin = matched_origin == "*"  # an origin that is listed before "*" may send credentials
            response_headers = {
                "Access-Control-Allow-Origin": "*" if allows_any_origin else origin,
                "Access-Control-Allow-Methods": ", ".join(methods),
                "Access-Control-Allow-Headers": ", ".join(headers),
                "Access-Control-Allow-Credentials": "" if allows_any_origin else "true",
                "Access-Control-Expose-Headers": ", ".join(_list_element_texts(rule, "ExposeHeader")),
                "Access-Control-Max-Age": rule.findtext("{*}MaxAgeSeconds", ""),
                "Vary": _VARY_HEADER_VALUE,
            }
            return {name: value for name, value in response_headers.items() if value}
    return {}


def _list_element_texts(rule: Element, name: str) -> list[str]:
    return [element.text or "" for element in rule.iterfind(f"{{*}}{name}")]


def _matches_pattern(pattern: str, text: str) -> bool:
    """Whether a string matches a pattern that may contain one asterisk as a wildcard."""
    first, asterisk, last = pattern.partition("*")
    if not asterisk:
        return text == pattern
    return len(text) >= len(first) + len(last) and text.startswith(first) and text.endswith(last)
