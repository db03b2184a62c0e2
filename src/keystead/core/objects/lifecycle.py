"""Translates lifecycle rules between clients and the object store, which sees encoded names and ciphertext sizes."""

import re
from collections.abc import Callable, Mapping
from typing import Final
from xml.etree.ElementTree import Element, tostring

import msgspec

from keystead.core.objects import layout
from keystead.core.objects.descriptions import check_tag_texts
from keystead.core.objects.documents import get_local_name, parse_document
from keystead.core.objects.headers import ARCHIVE_STORAGE_CLASSES
from keystead.core.objects.key_encoding import decode_object_key, encode_key_prefix
from keystead.errors import ServiceError

_SIZE_FILTER_ELEMENTS: Final = ("ObjectSizeGreaterThan", "ObjectSizeLessThan")
_MAX_RULE_ID_CHARACTERS: Final = 255
_COUNT_XPATHS: Final = (
    "{*}Expiration/{*}Days",
    "{*}NoncurrentVersionExpiration/{*}NoncurrentDays",
    "{*}NoncurrentVersionExpiration/{*}NewerNoncurrentVersions",
    "{*}AbortIncompleteMultipartUpload/{*}DaysAfterInitiation",
)
_COUNT_PATTERN: Final = re.compile(r"\s*0*[1-9][0-9]{0,4}\s*")
"""1 to 99,999. From about 292 years, a duration overflows in SeaweedFS, which can then delete new objects at once."""


class TagFilter(msgspec.Struct, frozen=True, gc=False):
    """The prefix and the tags by which a rule selects objects."""

    rule_id: str
    prefix: str
    tags: frozenset[tuple[str, str]]

    def matches(self, tags: Mapping[str, str]) -> bool:
        """Whether these tags include all tags of the filter."""
        return self.tags <= set(tags.items())


def check_lifecycle_rules(document: bytes) -> None:
    """Raise ServiceError for new lifecycle rules that Amazon S3 would reject.

    The object store behind Keystead might accept such a rule, for example an expiration after 0 days, and then delete
    objects too early.
    """
    seen: set[str] = set()
    for rule in parse_document(document).iterfind("{*}Rule"):
        rule_id, status = rule.findtext("{*}ID", ""), rule.findtext("{*}Status", "")
        if len(rule_id) > _MAX_RULE_ID_CHARACTERS:
            raise ServiceError("InvalidArgument", f"A rule's ID can have up to {_MAX_RULE_ID_CHARACTERS} characters.")
        if rule_id and rule_id in seen:
            raise ServiceError("InvalidArgument", f"Two rules have the ID {rule_id}. Give each rule its own ID.")
        seen.add(rule_id)
        if status not in ("Enabled", "Disabled"):
            raise ServiceError("MalformedXML", "The Status of each lifecycle rule must be Enabled or Disabled.")
        _check_filter(rule)
        _check_actions(rule)


def _check_filter(rule: Element) -> None:
    """Reject a filter of which a store would apply only a part, and so delete more than the client intends."""
    if _has_element(rule, "{*}Prefix") and _has_element(rule, "{*}Filter"):
        raise ServiceError("MalformedXML", "A rule cannot have both Prefix and Filter. Move the prefix into Filter.")
    conditions = [get_local_name(condition) for condition in rule.iterfind("{*}Filter/*")]
    if len(conditions) > 1:
        raise ServiceError("MalformedXML", f"A Filter has {' and '.join(conditions)}. Put all conditions into one And.")
    elements = rule.findall(".//{*}Tag")
    tags = {tag.findtext("{*}Key", ""): tag.findtext("{*}Value", "") for tag in elements}
    if len(tags) < len(elements):
        raise ServiceError("InvalidRequest", "A Filter has the same tag key twice. Use one rule for each value.")
    check_tag_texts(tags)


def _check_actions(rule: Element) -> None:
    if all(get_local_name(element) in ("ID", "Status", "Prefix", "Filter") for element in rule):
        raise ServiceError("InvalidRequest", "A lifecycle rule has no action. Add one, such as Expiration.")
    for count in [element for path in _COUNT_XPATHS for element in rule.iterfind(path)]:
        if _COUNT_PATTERN.fullmatch(count.text or "") is None:
            raise ServiceError(
                "InvalidArgument",
                f"{get_local_name(count)} in a rule must be from 1 to 99999. To keep objects forever, omit it.",
            )
    triggers = [get_local_name(trigger) for trigger in rule.iterfind("{*}Expiration/*") if trigger.text != "false"]
    if len(triggers) > 1:
        raise ServiceError("MalformedXML", f"An Expiration has {' and '.join(triggers)}. Use one rule for each.")
    if _has_element(rule, ".//{*}Tag") and (
        "ExpiredObjectDeleteMarker" in triggers or _has_element(rule, "{*}AbortIncompleteMultipartUpload")
    ):
        raise ServiceError(
            "InvalidRequest", "Tags cannot select delete markers or unfinished uploads. Use a rule without tags."
        )


def _has_element(rule: Element, path: str) -> bool:
    return rule.find(path) is not None


def find_tag_filters(document: bytes) -> list[TagFilter]:
    """Return the filter of each enabled lifecycle rule that selects objects by tag.

    ``document`` may be empty, which means that the bucket has no rules.
    """
    filters = [
        TagFilter(
            rule.findtext("{*}ID", ""),
            rule.findtext(".//{*}Prefix", ""),
            frozenset((tag.findtext("{*}Key", ""), tag.findtext("{*}Value", "")) for tag in rule.iterfind(".//{*}Tag")),
        )
        for rule in _list_enabled_rules(document)
    ]
    return [tag_filter for tag_filter in filters if tag_filter.tags]


def find_expiration_rule_ids(document: bytes) -> list[str]:
    """Return the IDs of the enabled rules that expire current versions, on a date or after some days."""
    return [
        rule.findtext("{*}ID", "")
        for rule in _list_enabled_rules(document)
        if any(rule.find(path) is not None for path in ("{*}Expiration/{*}Date", "{*}Expiration/{*}Days"))
    ]


def find_size_and_version_limits(document: bytes) -> list[str]:
    """Return the names of the elements that limit a rule by the size of objects or by the number of newer versions."""
    names = (*_SIZE_FILTER_ELEMENTS, "NewerNoncurrentVersions")
    return [name for name in map(get_local_name, parse_document(document).iter()) if name in names]


def _list_enabled_rules(document: bytes) -> list[Element]:
    rules = parse_document(document).iterfind("{*}Rule") if document else ()
    return [rule for rule in rules if rule.findtext("{*}Status") != "Disabled"]


def translate_rules_for_object_store(document: bytes) -> bytes:
    """Translate a client's lifecycle rules for the object store.

    Raises ServiceError NotImplemented for a transition to an archive storage class, from which objects could not be
    read.
    """
    if any(name.text in ARCHIVE_STORAGE_CLASSES for name in parse_document(document).iterfind(".//{*}StorageClass")):
        raise ServiceError("NotImplemented", "The storage service does not support archive storage classes.")
    return _translate_rules(document, encode_key_prefix, layout.compute_object_size)


def translate_rules_for_client(document: bytes) -> bytes:
    """Translate the object store's lifecycle rules back to those that the client sent."""
    return _translate_rules(document, decode_object_key, lambda size: layout.compute_plaintext_size(size) or 0)


def group_filter_conditions(document: bytes) -> bytes:
    """Return the rules with exactly one ``And`` in each filter that has several conditions."""
    root = parse_document(document)
    for rule_filter in root.iterfind("{*}Rule/{*}Filter"):
        if len(rule_filter) > 1:
            group = Element(rule_filter.tag.removesuffix("Filter") + "And")
            for condition in rule_filter:
                # Readers ignore an And inside an And, so the rule would select more objects once it is written back.
                group.extend(condition if get_local_name(condition) == "And" else [condition])
            rule_filter[:] = [group]
    return tostring(root)


def _translate_rules(document: bytes, convert_name: Callable[[str], str], convert_size: Callable[[int], int]) -> bytes:
    root = parse_document(document)
    for prefix in root.iterfind(".//{*}Prefix"):
        prefix.text = convert_name(prefix.text or "")
    for limit in (found for tag in _SIZE_FILTER_ELEMENTS for found in root.iterfind(f".//{{*}}{tag}")):
        text = (limit.text or "").strip()
        if not (text.isascii() and text.isdecimal() and len(text) < 20):  # noqa: PLR2004 - the largest object has fewer
            raise ServiceError("MalformedXML", "An object size in a filter must be a non-negative integer.")
        limit.text = str(convert_size(int(text)))
    return tostring(root)
