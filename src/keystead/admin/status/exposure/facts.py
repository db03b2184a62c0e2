"""Collects the ages of an installation's secrets, on a host or in the pod of an authentication service."""

import asyncio
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import Final

from keystead import errors
from keystead.admin.cluster.endpoints import CLUSTER_VIEW
from keystead.admin.domain.documents import DomainDocumentLocation, read_domain
from keystead.admin.domain.host_removal import read_host_history
from keystead.admin.domain.requests import list_operators_in_rules
from keystead.admin.iam.host_lookup import HostKeyLookup, LookupOptions
from keystead.admin.iam.principals import read_identity_store
from keystead.admin.provision.key_replacement.plan import can_replace_module, list_keys_of_service
from keystead.admin.provision.key_replacement.services import read_keys
from keystead.backup.full import recovery_keys
from keystead.backup.state.continuous_files import read_catalog
from keystead.client.bulk_rotation import search_keys
from keystead.core import exposure
from keystead.core.backup.catalog import DAY_MS
from keystead.core.backup.last_backups import BackupSecrets
from keystead.core.domain.genesis import verify_genesis_document
from keystead.core.domain.hosts import HostPart, group_services_by_host
from keystead.core.domain.state import DomainState, Operator
from keystead.core.identities.key_history import list_access_keys
from keystead.core.identities.store import IdentityStore
from keystead.host import certificate_store, data_directory, service_names
from keystead.host.advice import format_command, get_layout
from keystead.host.config import production
from keystead.host.layout import LayoutName
from keystead.host.small_files import read_certificate_file
from keystead.host.system import HostClock
from keystead.output.coverage import Unread
from keystead.persistence.domain.domain_directory import DomainDirectory
from keystead.persistence.engines.engine import open_database_context
from keystead.persistence.stores import recovery_key_dates
from keystead.persistence.stores.drill_log import read_backups_of_all_jobs, read_newest_backup_of_each_job
from keystead.persistence.stores.sealed_file import list_key_file_names
from keystead.persistence.stores.shared_store import IDENTITY_STORE_NAME
from keystead.persistence.stores.stream_reports import read_stream_reports
from keystead.primitives import presence
from keystead.primitives.server_certificates import read_creation_time

MAX_JOB_INTERVAL_DAYS: Final = 35
"""A backup job that has not run for this long is taken to have ended."""
_SELECT_VERSION_DATES: Final = """
SELECT version, min(decided), max(installed) FROM domain_installations
JOIN domain_tokens ON hash = domain_installations.token GROUP BY version
"""
_SELECT_DOMAIN_KEY_DATES: Final = "SELECT id, added FROM domain_keys WHERE added > 0"
_SELECT_KEY_COUNTS: Final = "SELECT account, amount FROM living_keys WHERE amount > 0"
_SELECT_FIRST_ENCRYPTED_BACKUP: Final = "SELECT min(taken) FROM backups WHERE proof IS NOT NULL"


class Survey:
    """Reads all regions of a host. Its methods raise OperatorError, OSError and RepositoryError."""

    def __init__(self, data: Path, options: Sequence[object]) -> None:
        self.data = data_directory.find_shared_services_directory(data)
        self.options = options
        """Those that describe the incident, for the commands that need the same ones."""
        self.directories: dict[str, Path] = {}
        """By region."""
        self.hosts: dict[str, str] = {}
        """The name of each module's and service's host, by ID, as far as the domain has hosts."""
        self.job_recipients: set[str] = set()
        self.automatic_recipients: set[str] = set()
        self.recovery_members: set[str] = set()
        self.replaceable_ids: set[str] = set()
        """The modules and services' keys that ``host replace-keys`` can replace."""
        self.unread: list[Unread] = []
        self._states: dict[str, DomainState] = {}
        self._recovery_keys: dict[str, int] = {}
        self._recorded_dates: dict[str, int] = {}
        self._newest_job_files: list[BackupSecrets] = []
        self._backups: list[exposure.Backup] = []
        self._first_backup = exposure.NEVER

    def collect_facts(self, unexposed_names: Collection[str], backup_keys: Path | None) -> exposure.Facts:
        """``backup_keys`` has the recipients of a job, whose file Keystead cannot find by itself."""
        read_domain(DomainDocumentLocation(data=self.data))  # explains a missing installation
        installations = data_directory.read_region_installations(self.data)
        self.directories = {installation.region: directory for directory, installation in installations.items()}
        regions = [self._read_region(name, directory) for name, directory in self.directories.items()]
        if CLUSTER_VIEW.get() is None and not self.is_joined:
            self.replaceable_ids = {part.hex() for part in self._list_replaceable_ids()}
        if backup_keys is not None:
            if not presence.is_file(backup_keys):
                raise errors.NotFoundError(f"there is no file {backup_keys}", "check the path after --backup-keys")
            self._add_recipients(backup_keys)
        store = read_identity_store(self.data)
        unexposed_ids = self._resolve_names(unexposed_names, regions)
        self.unread += _list_other_jobs(self._newest_job_files, {*self._recovery_keys, *unexposed_ids})
        return exposure.Facts(
            regions=regions,
            recovery_keys={key: date or self._recorded_dates.get(key, 0) for key, date in self._recovery_keys.items()},
            former_recovery_keys=self._recorded_dates,
            backups=self._backups,
            first_backup=self._first_backup,
            tls_keys=_read_tls_dates(self.data),
            identity_store_date=_date_identity_store(self.data, store),
            identity_store_replacements=[key.created_at for key in store.key_store_keys],  # none is ever removed
            access_keys=list_access_keys(store),
            has_fixed_link_keys=get_layout().name is LayoutName.KUBERNETES,
            unexposed_ids=unexposed_ids,
        )

    @property
    def is_joined(self) -> bool:
        """Whether this host has a link, and so can only be replaced as a whole."""
        return bool(self.hosts) and get_layout().name is LayoutName.SYSTEMD

    def select_directory(self, region: str) -> Path | None:
        """Return the directory that a command must name to act on a region; None if there is only one."""
        return self.directories.get(region) if len(self.directories) > 1 else None

    def find_operator(self, operator_id: str) -> dict[str, Operator]:
        """Return an operator's entry in each region that lists it."""
        entries = ((region, operator) for region, state in self._states.items() for operator in state.operators)
        return {region: operator for region, operator in entries if operator.id.hex() == operator_id}

    def is_named_in_rules(self, region: str, operator_id: str) -> bool:
        """Return whether the quorum rules must change before an operator can be removed."""
        return bytes.fromhex(operator_id) in list_operators_in_rules(self._states[region])

    def _list_replaceable_ids(self) -> Iterator[bytes]:
        keys = list(read_keys(self.directories))
        for state in self._states.values():
            yield from (entry.id for key in keys for entry in list_keys_of_service(state, key.service, key.id))
            if get_layout().name is not LayoutName.COMPOSE:
                yield from (member.id for member in state.members if can_replace_module(member))

    def _read_region(self, name: str, directory: Path) -> exposure.RegionFacts:
        domain = read_domain(DomainDocumentLocation(data=directory))
        self._states[name] = domain.state
        parts_by_host = group_services_by_host(domain.state, read_host_history(domain))
        self.hosts |= {part.id.hex(): host for host, parts in parts_by_host.items() for part in parts}
        self.recovery_members |= {
            key.hex() for key in domain.state.members_by_id.keys() - domain.state.active_member_ids
        }
        dates, domain_key_dates, key_counts = asyncio.run(self._read_database(directory))
        if CLUSTER_VIEW.get() is None:
            self.automatic_recipients.update(self._add_recipients(directory / recovery_keys.KEYS_FILE))
            catalog = read_catalog(directory)
            entries = catalog.entries if catalog else ()
            self._backups += [exposure.Backup(entry.taken, entry.recipients) for entry in entries]
        return exposure.RegionFacts(
            name=name,
            state=domain.state,
            dates=dates,
            domain_key_dates=domain_key_dates,
            operators=_list_operator_terms(domain),
            keys=[key for account, count in key_counts.items() for key in self._read_keys(name, account, count)],
        )

    async def _read_database(
        self, directory: Path
    ) -> tuple[dict[int, exposure.VersionDate], dict[bytes, int], dict[str, int]]:
        async with open_database_context(data_directory.locate_repository(directory)) as database:
            version_rows = await database.fetch(_SELECT_VERSION_DATES)
            domain_key_rows = await database.fetch(_SELECT_DOMAIN_KEY_DATES)
            self._recorded_dates |= await recovery_key_dates.read_dates(database)
            key_rows = await database.fetch(_SELECT_KEY_COUNTS)
            ((first_backup,),) = await database.fetch(_SELECT_FIRST_ENCRYPTED_BACKUP)
            job_backups = await read_backups_of_all_jobs(database)
            newest_files = await read_newest_backup_of_each_job(database)
            reports = await read_stream_reports(database)
        self._first_backup = min(self._first_backup, first_backup or exposure.NEVER)
        self._backups += [exposure.Backup(backup.taken, backup.recipients) for backup in job_backups]
        self.job_recipients.update(newest_files[-1].recipients if newest_files else ())
        self._newest_job_files += newest_files
        newest = {report.host: report for report in sorted(reports, key=lambda report: report.complete_at)}
        reported = {key for host in self.hosts.values() if host in newest for key in newest[host].recipients}
        self.automatic_recipients |= reported
        # The records of jobs and of other hosts name their recipients, but not their ages.
        self._recovery_keys = dict.fromkeys(sorted(self.job_recipients | reported), 0) | self._recovery_keys
        dates = {version: exposure.VersionDate(accepted, installed) for version, accepted, installed in version_rows}
        return dates, {bytes(key): added for key, added in domain_key_rows}, {row[0]: row[1] for row in key_rows}

    def _add_recipients(self, file: Path) -> Collection[str]:
        dates = recovery_keys.read_writer_keys(file).dates
        self._recovery_keys |= dates
        return dates.keys()

    def _read_keys(self, region: str, account: str, count: int) -> list[exposure.KmsKey]:
        """Ask the modules as the account's root user, because the dates of a key are sealed."""
        try:
            lookup = HostKeyLookup(LookupOptions(data=self.data, region=region, ca_bundle=None), account)
            return [exposure.KmsKey(key.material_date, not key.obstacle) for key in search_keys(lookup.client)]
        except (errors.OperatorError, errors.ServiceError) as error:
            what = f"all keys of account {account} in {region} are counted, because they cannot be read: {error}"
            self.unread.append(Unread(what, f"see {format_command('status')}, and the policies of its root user"))
            return [exposure.KmsKey(0, can_rotate=True)] * count

    def _resolve_names(self, names: Collection[str], regions: list[exposure.RegionFacts]) -> frozenset[str]:
        parts: list[HostPart] = [member for region in regions for member in region.state.members]
        parts += [operator for region in regions for operator in region.state.operators]
        fingerprints = {*self._recovery_keys, *self._recorded_dates}.union(*(each.recipients for each in self._backups))
        known = [(part.id.hex(), part.name) for part in parts]
        known += [*self.hosts.items(), *((fingerprint, fingerprint) for fingerprint in fingerprints)]
        for name in set(names) - {name for _, name in known}:
            raise errors.NotFoundError(
                f"{name!r} is not a host, module, operator or recovery key of this installation",
                "give --not-exposed a name that the command lists without that option",
            )
        return frozenset(part_id for part_id, name in known if name in names)


def _list_other_jobs(newest_files: Iterable[BackupSecrets], judged_keys: set[str]) -> Iterator[Unread]:
    """Name the jobs whose recovery keys have no known age. Nothing records whether a job will run again."""
    for file in newest_files:
        keys = sorted(set(file.recipients) - judged_keys)
        if keys and HostClock().now() - file.taken < MAX_JOB_INTERVAL_DAYS * DAY_MS:
            yield Unread(
                f"another extra copy like {file.file} may be written, for the recovery key {', '.join(keys)}",
                "if it is still scheduled, run it with the new key, or name its key with --not-exposed",
            )


def _list_operator_terms(domain: DomainDirectory) -> list[exposure.OperatorTerm]:
    """Changes of operators are never pruned from the history."""
    founders = verify_genesis_document(domain.genesis).operators
    terms = {operator.id: exposure.OperatorTerm(operator, 0) for operator in founders}
    for before, token in domain.iter_verified_tokens():
        version = token.state.version
        for operator in token.state.operators:
            added = terms[operator.id].added if operator.id in terms else version
            terms[operator.id] = exposure.OperatorTerm(operator, added)
        for removed in before.operators_by_id.keys() - token.state.operators_by_id.keys():
            terms[removed] = terms[removed]._replace(removed=version)
    return sorted(terms.values(), key=lambda term: term.operator.name)


def _date_identity_store(data: Path, store: IdentityStore) -> int:
    # An earlier session key still admits sessions. The store's own key has no date but that of its file.
    keys = (*store.session_keys, *store.bucket_keys[:1], *store.key_store_keys[:1])
    files = [data / service_names.AUTHENTICATION_SERVICE / name for name in list_key_file_names(IDENTITY_STORE_NAME)]
    written = [int(file.stat().st_mtime * 1000) for file in files if presence.exists(file)]
    return min(*(key.created_at for key in keys), *written) if keys else 0


def _read_tls_dates(data: Path) -> dict[str, int]:
    chains: Mapping[str, bytes]
    trust = b""
    if cluster := CLUSTER_VIEW.get():
        chains = {service: server.chain for service, server in cluster.servers.items()}
    elif directory := production.find_configuration_directory(data):
        chains = certificate_store.read_chains(directory.parents[1])
        trust = certificate_store.read_trust(directory.parents[1]).everything
    else:
        services = (*certificate_store.HTTPS_SERVICES, service_names.KMIP_SERVICE)
        servers = production.load_configurations(data / data_directory.RUN_DIRECTORY, services)
        files = {service: data / server.tls_cert for service, server in servers.items() if server.tls_cert}
        chains = {service: read_certificate_file(file) for service, file in files.items()}
    dates = {service: read_creation_time(chain) or 0 for service, chain in chains.items() if chain}
    if (oldest_trusted := read_creation_time(trust, only_generated=True)) is not None:
        dates[production.TRUST_FILE.name] = oldest_trusted
    return dates
