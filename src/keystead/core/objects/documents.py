"""Parses and writes the XML documents of Amazon S3."""

import re
from typing import Any, Final, TypeAlias
from xml.etree import ElementTree as ET
from xml.parsers import expat

from keystead.core.protocols.xml_writer import write_xml
from keystead.errors import ServiceError

NAMESPACE: Final = "http://s3.amazonaws.com/doc/2006-03-01/"
ET.register_namespace("", NAMESPACE)  # for documents that are passed on
XML_DECLARATION: Final = '<?xml version="1.0" encoding="UTF-8"?>\n'
_MARKUP_DECLARATION_PREFIX: Final = b"<!"
_MAX_ELEMENT_DEPTH: Final = 32
"""Limit for the nesting of elements, above that of any Amazon S3 document. A document with thousands of levels could be
parsed, but not serialized again.
"""
MAX_ELEMENTS: Final = 120_000
"""More than a list of 10,000 parts has, and than the rules of 1 MiB that a bucket may have stored."""
MAX_BUCKET_RECORD_ELEMENTS: Final = 1_000
"""Limit for the documents that the authentication service parses, while every use of a key waits. 50 tags need 153."""
_MAX_NAMES: Final = 10_000
"""Limit for the different names of elements and attributes, each of which takes several table entries."""
_MAX_ATTRIBUTES: Final = 64
_TOO_MANY_ATTRIBUTES_PATTERN: Final = re.compile(
    rb"""<(?:[^<>"']*+(?:"[^<"]*+"|'[^<']*+')){%d}""" % (_MAX_ATTRIBUTES + 1)
)
_ENCODING_PATTERN: Final = re.compile(r"(?i)utf-?8|(us-)?ascii|iso-8859-\d\d?|latin-?1|(windows-|cp)125\d")
_ELEMENT_NAME_PATTERN: Final = re.compile(r"(?:[^:]++:(?=[A-Za-z_]))?([^:]++)")
FORBIDDEN_XML_CHARACTERS: Final = [chr(code) for code in (*range(0x20), 0xFFFE, 0xFFFF) if chr(code) not in "\t\n\r"]
"""Characters that no XML document can contain (XML 1.0, section 2.2)."""
XmlContent: TypeAlias = Any
"""A string, an integer, or child elements as a mapping or as (name, content) pairs."""


def parse_document(content: bytes, max_elements: int = MAX_ELEMENTS) -> ET.Element:
    """Return the root element, at a cost that is linear in the size; raises ServiceError MalformedXML.

    The result has no attributes. Its elements are in Amazon S3's namespace if the root declares that, and else in none.

    Document type declarations are rejected, because they can define entities that exhaust memory. UTF-16 is rejected
    because it could hide such a declaration.
    """
    if _MARKUP_DECLARATION_PREFIX in content or b"\0" in content:
        raise build_malformed_xml_error()
    if content.count(b"<") > 2 * max_elements + 1:
        raise _build_limit_error(max_elements, "elements")
    # Expat collects all attributes of an element before a handler could count them.
    if _TOO_MANY_ATTRIBUTES_PATTERN.search(content):
        raise _build_limit_error(_MAX_ATTRIBUTES, "attributes in one element")
    try:
        return _BoundedTreeBuilder(max_elements).build(content)
    except expat.ExpatError, LookupError, ValueError:  # the last two come from invalid encodings
        raise build_malformed_xml_error() from None


class _BoundedTreeBuilder:
    """Builds the tree of one document, and stops at the first element that exceeds a limit."""

    def __init__(self, max_elements: int) -> None:
        self._max_elements = max_elements
        self._tree = ET.TreeBuilder()
        self._names: dict[str, str] = {}
        """Expat adds the name of each element and attribute."""
        self._tag_by_name: dict[str, str] = {}
        self._tag_prefix = ""
        self._element_count = 0
        self._depth = 0

    def build(self, content: bytes) -> ET.Element:
        # Namespaces are not resolved: Expat would copy the client's URI, of any length, into every name.
        parser = expat.ParserCreate(intern=self._names)
        parser.buffer_text = True
        parser.XmlDeclHandler = _check_encoding
        parser.StartElementHandler = self._start_element
        parser.EndElementHandler = self._end_element
        parser.CharacterDataHandler = self._tree.data
        parser.Parse(content, True)  # noqa: FBT003 - the method takes no keywords
        return self._tree.close()

    def _start_element(self, name: str, attributes: dict[str, str]) -> None:
        if not self._depth and NAMESPACE in attributes.values():
            self._tag_prefix = f"{{{NAMESPACE}}}"
        self._depth += 1
        self._element_count += 1
        if self._depth > _MAX_ELEMENT_DEPTH:
            raise _build_limit_error(_MAX_ELEMENT_DEPTH, "levels of elements")
        if self._element_count > self._max_elements:
            raise _build_limit_error(self._max_elements, "elements")
        if len(self._names) > _MAX_NAMES:
            raise _build_limit_error(_MAX_NAMES, "different names")
        self._tree.start(self._tag_by_name.get(name) or self._add_tag(name), {})

    def _end_element(self, name: str) -> None:
        self._depth -= 1
        self._tree.end(self._tag_by_name[name])

    def _add_tag(self, name: str) -> str:
        match = _ELEMENT_NAME_PATTERN.fullmatch(name)
        if match is None:
            raise build_malformed_xml_error()
        self._tag_by_name[name] = self._tag_prefix + match[1]
        return self._tag_by_name[name]


def _check_encoding(_version: str, encoding: str | None, _standalone: int) -> None:
    """Keep clients' names out of Python's codec registry, which remembers every name that it is asked for."""
    if encoding is not None and _ENCODING_PATTERN.fullmatch(encoding) is None:
        raise ServiceError("MalformedXML", "The XML declares an unsupported encoding. Use UTF-8.")


def _build_limit_error(limit: int, what: str) -> ServiceError:
    return ServiceError("MalformedXML", f"The XML has more than {limit} {what}.")


def get_local_name(element: ET.Element) -> str:
    """Return the name of an element without its namespace."""
    return element.tag.rpartition("}")[2]


def get_child_text(element: ET.Element, name: str) -> str:
    """Return the text of a child in the element's own namespace, or nothing. This is faster than a ``{*}`` path."""
    namespace, brace, _ = element.tag.rpartition("}")
    return element.findtext(f"{namespace}{brace}{name}", "")


def build_malformed_xml_error() -> ServiceError:
    """Return the error for a document that does not follow Amazon S3's schema."""
    return ServiceError(
        "MalformedXML",
        "The XML you provided was not well-formed or did not validate against our published schema",
    )


def encode_document(root: str, content: XmlContent, namespace: str = NAMESPACE) -> bytes:
    """Return a document with this root element. Characters that XML forbids become question marks."""
    return (XML_DECLARATION + write_xml(root, content, namespace, replacement="?")).encode(errors="replace")
