"""Lets restored data use a PostgreSQL database that has survived its hosts, in place of the backup's older copy.

The database is only read. Afterwards the directory is as after ``keystead repository move``, whatever will run it.
"""

import asyncio
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from tempfile import TemporaryDirectory

import msgspec

from keystead.admin.backup.common.result_builder import ResultBuilder
from keystead.admin.backup.restore.database_differences import compare_with_backup
from keystead.admin.database_options import build_pgpass_content, check_database_url, refuse_ignored_address
from keystead.admin.domain.files import read_document
from keystead.backup.full.create import require_installation
from keystead.backup.full.scratch import create_temporary_directory
from keystead.errors import ForbiddenError, RepositoryUnavailable, UnreachableError
from keystead.host.config import production
from keystead.host.data_directory import SQLITE_FILE, DataDirectory
from keystead.host.restore_marker import is_staging_directory
from keystead.host.system import HostDisk
from keystead.identifiers import DomainId
from keystead.output.result import Remark
from keystead.persistence.engines import engine, preflight
from keystead.persistence.engines.database_copy import copy_database
from keystead.persistence.locking.lease import find_running_holders
from keystead.primitives import presence


class Survivor(msgspec.Struct, frozen=True):
    """The databases to adopt, one for each region that still has its own."""

    urls: Sequence[str]
    password: Path | None = None
    is_confirmed: bool = False
    """Whether the operator has already declared that the old security modules are gone."""

    def __post_init__(self) -> None:
        """Raise UsageError for an unusable URL."""
        for url in self.urls:
            check_database_url(url)
            refuse_ignored_address(url)


def check_databases(regions: Sequence[Path], survivor: Survivor | None, builder: ResultBuilder) -> dict[Path, str]:
    """Return the URL for each unpacked region that a database continues; raises OperatorError for any other database.

    The regions get the later domain documents, users and key stores from their databases.
    """
    if survivor is None:
        return {}
    adopted = {}
    with TemporaryDirectory() as name:
        credentials = None
        if survivor.password is not None:
            credentials = Path(name)
            HostDisk(credentials).write(production.PASSWORD_FILE, build_pgpass_content(survivor.password))
        for url in survivor.urls:
            remaining = [region for region in regions if region not in adopted]
            try:
                region, remarks = _check_database(remaining, production.add_credentials_to_url(url, credentials))
            except RepositoryUnavailable as error:
                raise UnreachableError(
                    f"cannot read {engine.format_display_name(url)}: {error}", "check its address, and restore again"
                ) from None
            adopted[region] = url
            builder.add_remarks(remarks)
    return adopted


def adopt_databases(regions: Sequence[Path], survivor: Survivor | None, data: Path, builder: ResultBuilder) -> None:
    """Make restored regions, of which the first will become ``data``, use their databases; raises OperatorError."""
    if survivor is None:
        return
    adopted = check_databases(regions, survivor, builder)
    if not survivor.is_confirmed:
        builder.report_remarks_now()  # they bear on the answer
    # Two modules with one identity could each promise another successor of the domain, and would fork its audit trail.
    if not (survivor.is_confirmed or builder.dialog.confirm("Are the backup's security modules permanently gone?")):
        raise ForbiddenError(
            "nothing was restored, because the backup's security modules must never run twice",
            "make sure that their hosts, pods and volumes cannot start again, and add --old-modules-are-gone",
        )
    for region, url in adopted.items():
        installation = msgspec.structs.replace(require_installation(region), repository=url)
        DataDirectory(region).replace_installation_record(installation)
        for path in presence.glob(region, f"{SQLITE_FILE}*"):
            path.unlink()
        builder.add_remarks([Remark(f"{installation.region} keeps its keys in {engine.format_display_name(url)}")])
    if survivor.password is not None and is_staging_directory(data.absolute()):
        HostDisk(regions[0]).write(production.STAGED_PASSWORD_FILE, read_document(survivor.password))


def _check_database(regions: Sequence[Path], url: str) -> tuple[Path, list[Remark]]:
    """Return the region that a database continues, and what the comparison has shown."""
    name = engine.format_display_name(url)
    region = _find_region(regions, url)
    asyncio.run(engine.require_supported_database_schema(url))
    if holders := asyncio.run(_find_running_services(url)):
        raise ForbiddenError(
            f"nothing was restored, because {name} is still used by {', '.join(holders)}",
            "while a host or pod is left, replace the lost ones instead. For a rehearsal, omit --adopt-database",
        )
    with create_temporary_directory((region / SQLITE_FILE).resolve().parent) as work:
        copy_database(url, work / SQLITE_FILE)
        comparison = compare_with_backup(work / SQLITE_FILE, region)
    if comparison.differences:
        new_keys = [f"only it has key {key_id}" for key_id in comparison.new_keys]
        raise ForbiddenError(
            "nothing was restored, and the database is unchanged",
            "try another backup. Or keep this database, omit --adopt-database, and use an empty one",
            details=(f"{name} does not continue the backup:", *comparison.differences, *new_keys),
        )
    opened = f"keys opened: {comparison.opened_keys}"
    if comparison.opened_keys is None:
        opened = "no key was opened, because the backup has no root secrets"
    remarks = [Remark(f"{name} continues the backup (keys that only it has: {len(comparison.new_keys)}); {opened}")]
    if not comparison.has_users:
        what = f"{name} has no users, so those that were removed or revoked after the backup have access again"
        step = "repeat these changes before clients connect; see docs/how-to/restore.md#repeat-lost-revocations"
        remarks.append(Remark(f"warning: {what}", [step]))
    return region, remarks


def _find_region(regions: Sequence[Path], url: str) -> Path:
    for region in regions:
        domain = DomainId(bytes.fromhex(require_installation(region).domain))
        with suppress(ForbiddenError):
            asyncio.run(preflight.require_usable_database(url, domain))
            return region
    raise ForbiddenError(
        f"nothing was restored, because {engine.format_display_name(url)} is empty or has another domain's keys",
        "name one database for each region of the backup, or omit --adopt-database",
    )


async def _find_running_services(url: str) -> list[str]:
    """Return the services that renew a lease in the database, as the leading coordinator does every second."""
    async with engine.open_database_context(url) as database:
        return sorted(set((await find_running_holders(database)).values()))
