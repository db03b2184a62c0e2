"""``keystead kmip import``: copies a client's objects from another KMIP server, with their IDs.

The command acts as the client towards both servers, only reads from the source, and keeps no state: an object that
Keystead already has is compared instead of copied.
"""

import hmac
from collections import Counter
from collections.abc import Iterator, Sequence
from contextlib import closing
from pathlib import Path
from typing import Final, Literal, NamedTuple, TypeAlias

import msgspec

from keystead.admin.kmip.connection import KmipConnection, ServerAccess
from keystead.admin.kmip.server import describe_server
from keystead.core.kmip import attributes as names
from keystead.core.kmip import importing, ttlv
from keystead.core.kmip.attributes import Attribute
from keystead.core.kmip.constants import Operation, Reason, Tag
from keystead.core.kmip.key_blocks import KeyBlock
from keystead.core.kmip.objects import remove_names
from keystead.core.kmip.ttlv import Item
from keystead.errors import KmipError, NotFoundError, OperatorError, UsageError
from keystead.host.terminal import ExitStatus
from keystead.output.coverage import Coverage, Unread
from keystead.output.result import Dialog, Result
from keystead.primitives.process_hardening import harden_process

_LOCATE_PAGE_SIZE: Final = 1_000
_OBJECTS_PER_PROGRESS_MESSAGE: Final = 500
_DESTROYED_STATES: Final = (5, 6)
"""Destroyed and Destroyed Compromised. Some servers keep listing such objects, which have no value."""
_Outcome: TypeAlias = Literal["copied", "present", "destroyed", "failed"]


class ObjectReport(msgspec.Struct, frozen=True):
    """One of the ``objects`` of ``keystead kmip import --json``."""

    id: str
    outcome: _Outcome
    """``copied`` and ``present`` mean that Keystead returns the same value as the source."""
    problems: list[str] = []


class Listing(NamedTuple):
    """The objects to copy."""

    identifiers: list[str]
    is_complete: bool = True
    """False if the source neither counts its objects nor lists them in pages, so it may have shortened the list."""


def locate_target(data: Path, address: str | None, authority: Path | None) -> tuple[str, Path | bytes]:
    """Return the address and the CA of Keystead's KMIP service, by default this host's; raises OperatorError."""
    if address is not None and authority is not None:
        return address, authority
    server = describe_server(data)
    if server.host is None:
        raise NotFoundError(f"{data} has no KMIP service", "specify --target and --target-ca")
    host = f"[{server.host}]" if ":" in server.host else server.host
    return address or f"{host}:{server.port}", authority or server.certificate


def import_objects(source: ServerAccess, target: ServerAccess, identifiers: Sequence[str], dialog: Dialog) -> Result:
    """Copy these objects, or all that the source lists. The status is 6 if some are or may be missing, or differ."""
    harden_process(strict=False)  # a core dump would put keys on the disk
    with closing(KmipConnection(source)) as old, closing(KmipConnection(target)) as new:
        if old.address == new.address:
            raise UsageError(f"{source.address} is both the source and the target", "name the old server as the source")
        new.negotiate_version()
        old.negotiate_version()
        wanted, is_complete = Listing(list(dict.fromkeys(identifiers))) if identifiers else list_identifiers(old)
        reports = []
        for identifier in wanted:
            reports.append(import_object(old, new, identifier))
            if len(reports) % _OBJECTS_PER_PROGRESS_MESSAGE == 0:
                dialog.report_progress(f"{len(reports)} of {len(wanted)} objects")
    return describe_import(reports, is_complete=is_complete)


def describe_import(reports: Sequence[ObjectReport], *, is_complete: bool) -> Result:
    """Say what an import has copied, and what it lacks."""
    failed, listed = sum(bool(report.problems) for report in reports), len(reports)
    failures = Unread(f"{failed} of {listed} objects failed", "keep the old server; this command can be repeated")
    unlisted = Unread(
        f"the source listed {listed} objects, but cannot confirm that these are all",
        "keep the old server until you have compared that number with its own; name missing objects with --id",
    )
    coverage = Coverage("the import", (), [*([failures] if failed else []), *([] if is_complete else [unlisted])])
    return Result(
        report={"objects": reports},
        changed=any(report.outcome == "copied" for report in reports),
        lines=list(_format_reports(reports, is_complete=is_complete)),
        remarks=coverage.list_remarks(),
        status=ExitStatus.FAILED if failed == listed else coverage.status,
    )


def list_identifiers(source: KmipConnection) -> Listing:
    """Return the IDs of all objects that a server shows to the client; raises OperatorError unless it has some."""
    advice = "name the objects with --id"
    try:
        found, total = _locate_all(source)
    except KmipError as error:
        raise OperatorError(f"the source does not list its objects: {error.message}", advice) from None
    if total is not None and len(found) < total:
        raise OperatorError(f"the source has {total} objects, but lists only {len(found)}", advice)
    if not found:
        raise NotFoundError("the source lists no objects", f"use the certificate that the client uses, or {advice}")
    return Listing(found, is_complete=total is not None)


def _locate_all(source: KmipConnection) -> tuple[list[str], int | None]:
    """Return the IDs, and how many objects the server has; None if it does not tell."""
    first, needs_pages = _locate_first(source)
    found = dict.fromkeys(_read_identifiers(first))
    counted = first.find(Tag.LOCATED_ITEMS)
    total = None if counted is None else counted.as_integer()
    # A server may shorten a list without saying so.
    while found:
        try:
            page = _read_identifiers(_locate_page(source, len(found)))
        except KmipError as error:
            if needs_pages or error.reason == Reason.GENERAL_FAILURE:
                raise
            break  # KMIP has Offset Items only since 1.3
        if not page:
            return list(found), total or len(found)
        if all(identifier in found for identifier in page):
            if needs_pages:
                raise KmipError(Reason.RESPONSE_TOO_LARGE, "There are too many, and it ignores Offset Items.")
            break
        found |= dict.fromkeys(page)
        needs_pages = True
    found |= dict.fromkeys(_locate_without_offset(source, len(found)))
    # A count that is lower than the list was only the size of the first response.
    return list(found), None if total is None or total < len(found) else total


def _locate_first(source: KmipConnection) -> tuple[Item, bool]:
    """Return the first response, and whether the whole list is known to need several."""
    try:
        return source.call(Operation.LOCATE), False
    except KmipError as error:
        if error.reason != Reason.RESPONSE_TOO_LARGE:
            raise
        return _locate_page(source, 0), True


def _locate_without_offset(source: KmipConnection, known_count: int) -> list[str]:
    """Ask for ever longer lists, because some servers shorten a list only if the client sets no limit."""
    listed: list[str] = []
    limit = known_count + 1
    while True:
        try:
            payload = source.call(Operation.LOCATE, ttlv.build_integer_item(Tag.MAXIMUM_ITEMS, limit))
        except KmipError as error:
            if listed or error.reason == Reason.RESPONSE_TOO_LARGE:  # the first list was shortened
                raise
            return []
        listed = _read_identifiers(payload)
        if len(listed) < limit:
            return listed
        limit *= 2


def _locate_page(source: KmipConnection, offset: int) -> Item:
    limit = ttlv.build_integer_item(Tag.MAXIMUM_ITEMS, _LOCATE_PAGE_SIZE)
    return source.call(Operation.LOCATE, limit, ttlv.build_integer_item(Tag.OFFSET_ITEMS, offset))


def _read_identifiers(payload: Item) -> list[str]:
    return [field.as_text() for field in payload.find_all(Tag.UNIQUE_IDENTIFIER)]


def import_object(source: KmipConnection, target: KmipConnection, identifier: str) -> ObjectReport:
    """Copy an object unless Keystead has it, and then compare the two; raises UnreachableError."""
    reference = ttlv.build_text_item(Tag.UNIQUE_IDENTIFIER, identifier)
    try:
        described = source.call(Operation.GET_ATTRIBUTES, reference)
        attributes, unsupported = importing.select_attributes(described.find_all(Tag.ATTRIBUTE))
        state = names.find_value(attributes, names.STATE)
        if state is not None and state.as_enumeration() in _DESTROYED_STATES:
            return ObjectReport(identifier, "destroyed")
        fetched = source.call(Operation.GET, reference)
        fetched.require(Tag.OBJECT_TYPE)
    except KmipError as error:
        return ObjectReport(identifier, "failed", [f"the source does not return it: {error.message}"])
    outcome: _Outcome = "present"
    try:
        if not _locate(target, Attribute.of(names.UNIQUE_IDENTIFIER, identifier)):
            taken = [
                name
                for name in names.list_unique_names(attributes)
                if _locate(target, names.build_name_attribute(name))
            ]
            target.call(
                Operation.REGISTER, *importing.build_import_fields(identifier, fetched, remove_names(attributes, taken))
            )
            outcome = "copied"
        if not _has_same_value(fetched, target.call(Operation.GET, reference)):
            return ObjectReport(identifier, "failed", ["Keystead has an object with this ID and another value"])
        differences = _list_differences(target, reference, attributes)
    except KmipError as error:
        return ObjectReport(identifier, "failed", [f"Keystead does not store or return it: {error.message}"])
    lost = [f"Keystead does not support its attribute {name!r}" for name in unsupported]
    return ObjectReport(identifier, outcome, [*lost, *differences])


def _locate(target: KmipConnection, attribute: Attribute) -> list[str]:
    return _read_identifiers(target.call(Operation.LOCATE, attribute.to_item()))


def _has_same_value(*fetched: Item) -> bool:
    """Whether two responses to Get have the same type, format and key material."""
    objects = [payload.fields[-1] for payload in fetched]
    kinds = {(block.object_type, block.key_format, block.secret_type) for block in map(KeyBlock.from_item, objects)}
    first, second = (item.require(Tag.KEY_BLOCK).require(Tag.KEY_VALUE).require(Tag.KEY_MATERIAL) for item in objects)
    return len(kinds) == 1 and hmac.compare_digest(first.as_bytes(), second.as_bytes())


def _list_differences(target: KmipConnection, reference: Item, expected: Sequence[Attribute]) -> list[str]:
    wanted = [attribute for attribute in expected if attribute.name != names.LAST_CHANGE_DATE]
    fields = [ttlv.build_text_item(Tag.ATTRIBUTE_NAME, attribute.name) for attribute in wanted]
    items = target.call(Operation.GET_ATTRIBUTES, reference, *fields).find_all(Tag.ATTRIBUTE)
    stored = {(attribute.name, attribute.value) for attribute in map(Attribute.from_item, items)}
    missing = [attribute for attribute in wanted if (attribute.name, attribute.value) not in stored]
    return [
        *[f"it lacks its name {name!r}, which another object may have" for name in names.list_unique_names(missing)],
        *[f"its attribute {lost.name!r} differs" for lost in missing if lost.name != names.NAME_ATTRIBUTE],
    ]


def _format_reports(reports: Sequence[ObjectReport], *, is_complete: bool) -> Iterator[str]:
    counts = Counter(report.outcome for report in reports)
    missing = f"{counts['failed']} not copied"
    if not is_complete:
        missing = f"{counts['failed']} failed, an unknown number not listed"
    yield (
        f"{counts['copied']} copied and compared, {counts['present']} already here and compared, "
        f"{counts['destroyed']} destroyed at the source, {missing}"
    )
    for report in reports:
        verdict = "not copied" if report.outcome == "failed" else "incomplete"
        yield from (f"{report.id}: {verdict}: {problem}" for problem in report.problems)
