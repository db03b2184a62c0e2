"""Beside the coordinator: gives it the settings of the chart, and writes the full backups that it asks for."""

import asyncio
import dataclasses
import time
from pathlib import Path
from typing import IO, Final

import msgspec
from msgspec.structs import replace

from keystead.admin.backup.common import predecessors, writer
from keystead.admin.backup.common.omissions import CONTENTS_FILE, describe_lacking_parts, read_last_contents
from keystead.admin.backup.common.result_builder import report_remarks
from keystead.admin.backup.pods import keys, objects
from keystead.admin.backup.pods.assembly import Assembly
from keystead.admin.backup.settings import notices, target_identity
from keystead.admin.backup.settings.continuous import read_s3_settings
from keystead.admin.backup.settings.stream_directory import create_stream_directory
from keystead.backup.full import create, recovery_keys
from keystead.backup.full.scratch import Scratch
from keystead.backup.shipping.shipper import run_in_thread
from keystead.backup.state import continuous_files, state_files
from keystead.backup.state.full_files import WriterReport, WriterRequest
from keystead.backup.state.origin import identify_origin
from keystead.backup.state.state_files import BackupSettings
from keystead.backup.target.locations import open_stream
from keystead.backup.target.targets import parse_segment_number
from keystead.core.backup.catalog import BackupPolicy, Proof
from keystead.core.backup.notices import BackupChoices
from keystead.core.failures import FailureCode
from keystead.core.format_level import MIN_WRITTEN_FORMAT_LEVEL
from keystead.core.protocols.monitoring import MonitoringReport, build_report
from keystead.errors import KeysteadError, NotFoundError, OperatorError
from keystead.host import service_names
from keystead.host.advice import format_command, select_cluster
from keystead.host.config import pods, production
from keystead.host.data_directory import DOMAIN_DIRECTORY
from keystead.host.system import HostClock, HostDisk
from keystead.output.result import Dialog, Remark
from keystead.persistence.domain.domain_directory import read_data_format_level
from keystead.primitives import presence
from keystead.transport.monitoring import ReportSender
from keystead.transport.unix import UnixNetwork

_SECRET_FILE: Final = Path("etc/keystead-backup-writer", keys.SECRET_FILE)
_BUCKET_FILE: Final = Path("etc/keystead-bucket/s3.toml")
_POLL_INTERVAL_SECONDS: Final = 1.0
_RETRY_INTERVAL_SECONDS: Final = 10.0


class BackupValues(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The values that ``templates/_backup.tpl`` passes."""

    namespace: str
    target: str
    """A URL, or the directory at which a volume is mounted."""
    keep: int
    keep_days: int
    services: tuple[str, ...]


class WriterService:
    """The state of the writer's container."""

    def __init__(
        self, root: Path, values: BackupValues, log: Dialog, retry_seconds: float = _RETRY_INTERVAL_SECONDS
    ) -> None:
        self._root = root
        self._data = root / production.STATE_DIRECTORY.relative_to("/")
        self._values = values
        self._log = log
        self._retry_seconds = retry_seconds
        self._next_probe = 0.0
        self._has_pod_returned = False
        self.problem = "starting"
        self.problem_code = FailureCode.OTHER

    def run_round(self) -> bool:
        """Apply the settings, and write any backup that is asked for; return False after an error."""
        with select_cluster(("--namespace", self._values.namespace)):
            try:
                secret = self._read_secret()
                self._apply_settings(self._build_settings(secret), secret)
                self._apply_policy(secret)
                writer.serve_requests(self._data, self._log, self._write_backup)
            except OperatorError as error:
                self._report(f"{error.problem}: {error.next_step}")
            except (KeysteadError, OSError) as error:
                self._report(str(error))
            else:
                if secret.is_changing:
                    self._report(keys.UNFINISHED_CHANGE, FailureCode.RECOVERY_KEYS_CHANGING)
                else:
                    self._report(describe_lacking_parts(self._data))
                return True
        return False

    def _report(self, problem: str, code: FailureCode = FailureCode.OTHER) -> None:
        if problem != self.problem:
            self._log.report_progress(problem or f"backups go to {self._values.target}")
        self.problem, self.problem_code = problem, code

    def _read_secret(self) -> keys.WriterSecret:
        if read_data_format_level(HostDisk(self._data / DOMAIN_DIRECTORY)) < MIN_WRITTEN_FORMAT_LEVEL:
            raise OperatorError("backups wait for the coordinator to start", format_command("status"))
        file = self._root / _SECRET_FILE
        if not presence.exists(file):
            raise NotFoundError(
                "backups have no recovery key", format_command("backup", "setup", "--recovery-key", "FILE")
            )
        return state_files.decode_state_file(keys.SECRET_NAME, file.read_bytes(), keys.WriterSecret)

    def _build_settings(self, secret: keys.WriterSecret) -> BackupSettings:
        target, file = self._values.target, self._root / _BUCKET_FILE
        if "://" in target and not presence.exists(file):
            raise NotFoundError(
                f"{target} needs credentials",
                f"put {file.name} into the Secret keystead-bucket, or the one in backup.bucketSecret",
            )
        s3 = read_s3_settings(file if presence.exists(file) else None)
        # A Secret has no directories, whatever path the certificate had on the operator's computer.
        if s3 and s3.ca_bundle and presence.exists(bundle := file.absolute().with_name(Path(s3.ca_bundle).name)):
            s3 = dataclasses.replace(s3, ca_bundle=str(bundle))
        return BackupSettings(secret.stream_key, target, s3, HostClock().now(), origin=identify_origin(self._data))

    def _apply_settings(self, settings: BackupSettings, secret: keys.WriterSecret) -> None:
        former = continuous_files.read_state_file(self._data, state_files.SETTINGS_FILE, BackupSettings)
        remarks: list[Remark] = []
        if settings.s3 is None:  # a pod starts only with its volumes, so this one is mounted
            coordinator = self._data / service_names.COORDINATOR_SERVICE
            create_stream_directory(Path(settings.target), settings.place.stream_id, coordinator)
        if former is not None:
            settings, remarks = target_identity.identify_target(self._data, former, settings)
            if dataclasses.replace(former, written=settings.written) == settings:
                return
        if former is None or former.target_id != settings.target_id:
            # On a new volume, the coordinator would take its old documents for a rollback.
            create.wait_for_domain_documents(self._data, create.require_installation(self._data).domain)
            predecessors.record_predecessors(self._data, secret.predecessors)
            try:
                predecessors.require_stopped_predecessors(self._data, settings, self._log)
            except OperatorError as error:
                advice = "give a test copy another backup.target, or stop the original and restore again"
                raise OperatorError(error.problem, advice) from None
            self._record_move(former, settings)
        continuous_files.write_state_file(self._data, state_files.SETTINGS_FILE, settings)
        report_remarks(self._log, remarks)

    def _record_move(self, former: BackupSettings | None, settings: BackupSettings) -> None:
        """Mark the former target as left, so that a restore from it does not pass for complete."""
        # On a new volume, the coordinator would take the notice of an earlier move for a sign of a rollback.
        if former is None and notices.find_newer_notice(self._data, settings) is None:
            return
        if notices.record_choices(self._data, former, settings, BackupChoices(settings.target)) and former is not None:
            self._log.report_progress(
                f"warning: {former.target} may not show that the backups have moved, and lacks all later keys",
                "delete it after a drill of the new target",
            )

    def _apply_policy(self, secret: keys.WriterSecret) -> None:
        public = secret.public_keys
        command_data = self._root / pods.COMMAND_DATA_DIRECTORY.relative_to("/")
        if recovery_keys.read_record(command_data) != public:
            recovery_keys.write_writer_keys(command_data, public)
        # The coordinator takes a backup whenever this differs from the digest of its last one.
        digest = f"{public.digest} outdated" if self._is_outdated(secret) else public.digest
        former = continuous_files.read_policy(self._data) or BackupPolicy("", ())
        retention = replace(former, keep=self._values.keep, keep_days=self._values.keep_days)
        policy = replace(public.derive_policy(retention), keys_digest=digest)
        if policy != former:
            continuous_files.write_policy(self._data, policy)

    def _is_outdated(self, secret: keys.WriterSecret) -> bool:
        """Whether a Secret has changed since the last backup, or a pod that it lacks has returned."""
        last = next(iter(read_last_contents(self._data).values()), None)
        if last is None:
            return False
        absent = [service for service, result in last.lacking.items() if not result.unreadable]
        if absent and time.monotonic() >= self._next_probe:
            answers = map(Assembly(self._root, secret, ()).fetch_part, absent)
            self._has_pod_returned = any(part.result.proof is not Proof.FAILED for part in answers)
            self._next_probe = time.monotonic() + self._retry_seconds
        if absent and self._has_pod_returned:
            return True
        return last.objects_digest != objects.read_mounted_objects(self._root).digest

    def _write_backup(
        self, data: Path, backup_id: str, request: WriterRequest, database: IO[bytes], directory_fd: int
    ) -> WriterReport:
        secret = self._read_secret()
        settings = self._build_settings(secret)
        assembly = Assembly(self._root, secret, self._values.services)

        def fill_copy(copy: Scratch, *, root_slots: bool) -> writer.BackupTest:
            test = assembly.fill_copy(copy, root_slots=root_slots)
            # An upload that the coordinator has given up may still arrive.
            ends = {name: max(_list_segments(settings, name), default=0) + 1 for name in secret.former_streams}
            predecessors.record_predecessors(copy.directory, secret.predecessors | ends)
            return test

        source = writer.BackupSource(secret.keys, fill_copy, None)
        report = writer.write_backup(data, backup_id, request, database, directory_fd, source)
        if report.entry is None:
            return report
        contents = read_last_contents(self._data) | {backup_id: assembly.contents}
        continuous_files.write_state_file(data, CONTENTS_FILE, contents)
        self._has_pod_returned = False
        return replace(report, entry=replace(report.entry, keys_digest=secret.public_keys.digest))


def _list_segments(settings: BackupSettings, stream_id: str) -> list[int]:
    return list(filter(None, map(parse_segment_number, open_stream(settings, stream_id).list_names(""))))


async def serve_writer(root: Path, values: str, log: Dialog) -> None:
    """Run forever, and tell ``keystead status`` what is wrong."""
    service = WriterService(root, msgspec.json.decode(values, type=BackupValues), log)

    async def read_report() -> MonitoringReport:
        return build_report(service.problem, [service.problem_code])

    address = production.format_monitoring_address(pods.BACKUP_SERVICE)
    await UnixNetwork(group_may_connect=True).listen(address, lambda: ReportSender(read_report))
    while True:
        is_working = await run_in_thread(service.run_round)
        await asyncio.sleep(_POLL_INTERVAL_SECONDS if is_working else _RETRY_INTERVAL_SECONDS)
