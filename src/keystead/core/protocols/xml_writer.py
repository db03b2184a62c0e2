"""Writes the XML of Amazon S3, AWS STS and AWS IAM from strings, mappings and sequences."""

import re
from collections.abc import Mapping
from html import escape
from typing import Any, Final

FORBIDDEN_CHARACTER: Final = re.compile("[\0-\x08\x0b\x0c\x0e-\x1f\ud800-\udfff\ufffe\uffff]")
"""Characters that no XML document can contain, even escaped (XML 1.0, section 2.2)."""


def write_xml(root: str, content: object, namespace: str, *, replacement: str, item_name: str = "") -> str:
    """Return the element ``root`` with its content, in ``namespace`` unless that is empty.

    ``content`` is a string, an integer, a mapping from element names to their content, or a sequence. The items of a
    sequence become elements called ``item_name``; without that argument they are (name, content) pairs. Characters
    that XML forbids, which error messages may quote from a request, become ``replacement``.
    """
    attribute = f' xmlns="{namespace}"' if namespace else ""
    return f"<{root}{attribute}>{_write_content(content, replacement, item_name)}</{root}>"


def _write_content(content: Any, replacement: str, item_name: str) -> str:  # noqa: ANN401 - nested to any depth
    if isinstance(content, str | int):
        text = FORBIDDEN_CHARACTER.sub(replacement, str(content))
        return escape(text, quote=False).replace("\r", "&#13;")  # parsers turn a literal CR into a line feed
    if isinstance(content, Mapping):
        content = content.items()
    elif item_name:
        content = [(item_name, item) for item in content]
    return "".join([f"<{name}>{_write_content(child, replacement, item_name)}</{name}>" for name, child in content])
