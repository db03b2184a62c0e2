"""The erasures that ``keystead status`` lists because they are not final. They fail no check."""

from contextlib import chdir, suppress
from pathlib import Path
from typing import Final

import msgspec

from keystead import errors
from keystead.admin.domain.documents import DomainDocumentLocation, read_domain
from keystead.admin.erasure.survey import find_pending_erasures
from keystead.host.advice import format_command
from keystead.host.data_directory import REGIONS_DIRECTORY, DataDirectory, locate_repository
from keystead.persistence.database import Database
from keystead.persistence.engines.engine import open_database_context
from keystead.persistence.keys import ended_keys

_MAX_PRINTED_KEYS: Final = 10


class PendingErasure(msgspec.Struct, frozen=True):
    """A shredded or deleted key whose material may still be decrypted."""

    key: str
    description: str


class ErasuresReport(msgspec.Struct, frozen=True, omit_defaults=True):
    """The erasures in the JSON output."""

    pending: list[PendingErasure]
    unchecked: int
    """The number of further shredded or deleted keys, which may be pending too."""
    probably_final: int = 0
    """How many of the unchecked keys have their material only under destroyed domain keys. Omitted if 0."""
    unread_regions: tuple[str, ...] = ()


async def check_erasures(repository: str) -> ErasuresReport | None:
    """Return the erasures of the working directory and its additional regions; None if the former cannot be read."""
    report = await _check_region(repository)
    if report is None:
        return None
    unread = []
    for region in DataDirectory(Path()).list_additional_regions():
        with chdir(REGIONS_DIRECTORY / region):  # the addresses of sockets are relative
            further = await _check_region(locate_repository(Path()))
        if further is None:
            unread.append(region)
        else:
            pending = [PendingErasure(erasure.key, f"{region}: {erasure.description}") for erasure in further.pending]
            unchecked = report.unchecked + further.unchecked
            report = ErasuresReport(report.pending + pending, unchecked, report.probably_final + further.probably_final)
    return msgspec.structs.replace(report, unread_regions=tuple(unread))


async def _check_region(repository: str) -> ErasuresReport | None:
    with suppress(errors.RepositoryError, errors.OperatorError):
        async with open_database_context(repository) as database:
            return await _build_report(database)
    return None


async def _build_report(database: Database) -> ErasuresReport:
    if await ended_keys.count_ended_keys(database) <= 0:
        return ErasuresReport([], 0)
    survey = await find_pending_erasures(database, read_domain(DomainDocumentLocation(data=Path())))
    pending = [PendingErasure(erasure.key, erasure.describe()) for erasure in survey.erasures]
    return ErasuresReport(pending, survey.unidentified, survey.probably_complete)


def describe_erasures(report: ErasuresReport | None) -> list[str]:
    """Return the lines to print; none if all erasures are final."""
    if report is None:
        return []
    unread = [f"erasures   unknown in {region}, whose records cannot be read" for region in report.unread_regions]
    return _describe_readable_regions(report) + unread


def _describe_readable_regions(report: ErasuresReport) -> list[str]:
    if not (report.pending or report.unchecked):
        return []
    if not report.pending and report.unchecked == report.probably_final:
        return [f"erasures   {report.unchecked} not checked, but the domain keys of their material are destroyed"]
    unchecked = f", {report.unchecked} not checked" if report.unchecked else ""
    finish = format_command("shred", "finish")
    lines = [f"erasures   {len(report.pending)} not final yet{unchecked}; for receipts: {finish}"]
    lines += [f"           {erasure.description}" for erasure in report.pending[:_MAX_PRINTED_KEYS]]
    if len(report.pending) > _MAX_PRINTED_KEYS:
        lines.append("           and more, which --json lists")
    return lines
