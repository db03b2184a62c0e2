"""Reports delayed installations, altered records and full disks: in the log, to webhooks, and as metrics."""

import asyncio
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING, Final, Literal, Protocol

import msgspec
from msgspec.structs import replace

from keystead.core import metrics
from keystead.core.backup.ways_back import find_ways_back, has_dependable_way
from keystead.core.common_metrics import Sample
from keystead.core.domain_key_rotation.unreadable_keys import report_unreadable_keys
from keystead.core.ports import Clock, Randomness
from keystead.core.protocols.coordination import DomainStatus
from keystead.core.protocols.module_session.messages import (
    AlarmAgeResponse,
    ReadAlarm,
    ReadAlarmAge,
    TamperAlarmResponse,
)
from keystead.errors import FormatError, OperatorError, PeerUnavailable, Refusal, RepositoryError
from keystead.identifiers import ModuleId
from keystead.persistence.database import Database
from keystead.persistence.domain.backups import read_last_backup_content, read_last_test
from keystead.persistence.domain.rotations import read_last_backup
from keystead.persistence.keys.rewrapping import list_domain_keys_used_by_metadata
from keystead.services.coordinator.disk_space import DiskSpaceMonitor, LowDiskSpaceNotice
from keystead.services.coordinator.installation.coordinator import EventLogger
from keystead.services.coordinator.installation.delay_monitor import (
    OverdueDomainChangeMonitor,
    OverdueDomainChangeNotice,
)
from keystead.services.coordinator.installation.ledger import DomainTokenChain
from keystead.services.coordinator.key_maintenance import ModuleControlConnection

if TYPE_CHECKING:
    from keystead.transport.http.webhook import Webhook

TAMPERED_KEY_RECORDS_EVENT: Final = "records_altered"


class TamperedKeyNotice(msgspec.Struct, frozen=True):
    """The notice about tampered key records, for the log and for webhooks."""

    event: Literal["records_altered"]
    member: str
    """The member's name; empty if the module is not a member."""
    id: str
    refused: int
    """Number of requests that the module has rejected since it started because of altered records."""
    reason: str


def build_alarm_notice(
    alarm: TamperAlarmResponse, previous: TamperAlarmResponse | None, names: Mapping[ModuleId, str]
) -> TamperedKeyNotice | None:
    """Return an alert if the security module has detected tampered key records since the last poll, else None."""
    before = previous.tampered_record_count if previous is not None and previous.incarnation == alarm.incarnation else 0
    if alarm.tampered_record_count <= before:
        return None
    name = names.get(ModuleId(alarm.module), "")
    return TamperedKeyNotice(
        TAMPERED_KEY_RECORDS_EVENT, name, alarm.module.hex(), alarm.tampered_record_count, alarm.reason
    )


POLL_INTERVAL_SECONDS: Final = 1.0


class TamperedKeyMetrics(Protocol):
    """Records the metric for altered key records."""

    def set_rejected_request_count(self, member: str, refused: int, age_seconds: float) -> None:
        """Set how many requests a module has rejected because of altered key records.

        The count restarts when the module restarts. ``age_seconds`` is how long ago it last changed, if it is new.
        """


class TamperAlarmMonitor:
    """Polls the modules for their counts of tampered key records. Used on the event loop.

    Unreachable modules are skipped, because ``DomainTokenInstaller`` already reports them.
    """

    def __init__(
        self,
        modules: Iterable[ModuleControlConnection],
        status: Callable[[], DomainStatus],
        publish: Callable[[TamperedKeyNotice], None],
        meter: TamperedKeyMetrics,
    ) -> None:
        """``modules`` yields the current modules, ``status`` supplies their names, and ``publish`` sends a notice."""
        self._modules = modules
        self._status = status
        self._publish = publish
        self._meter = meter
        self._previous: dict[bytes, TamperAlarmResponse] = {}
        self._initial_ages: dict[bytes, float] = {}

    async def run(self) -> None:
        """Ask each security module once a second whether it has detected tampered key records, until cancelled."""
        while True:
            await asyncio.gather(*(self._read_alarm(module) for module in self._modules))
            await asyncio.sleep(POLL_INTERVAL_SECONDS)

    async def _read_alarm(self, module: ModuleControlConnection) -> None:
        try:
            response = await module.send_admin_request(ReadAlarm())
        except PeerUnavailable, Refusal:
            return
        if isinstance(response, TamperAlarmResponse):
            if response.tampered_record_count and response.module not in self._previous:
                await self._recall_alarm(module, response)
            self._process_alarm(response)

    async def _recall_alarm(self, module: ModuleControlConnection, alarm: TamperAlarmResponse) -> None:
        """Learn what earlier leaders knew. If the module cannot tell, the alarm counts as new."""
        with suppress(PeerUnavailable, Refusal):
            response = await module.send_admin_request(ReadAlarmAge())
            if isinstance(response, AlarmAgeResponse):
                self._initial_ages[alarm.module] = response.age_ms / 1000
                if response.read_count > 1:  # one of the reads is ours
                    self._previous[alarm.module] = alarm

    def _process_alarm(self, alarm: TamperAlarmResponse) -> None:
        names = {module.module: module.name for module in self._status().modules}
        notice = build_alarm_notice(alarm, self._previous.get(alarm.module), names)
        self._previous[alarm.module] = alarm
        if name := names.get(alarm.module):
            age_seconds = self._initial_ages.pop(alarm.module, 0.0)
            self._meter.set_rejected_request_count(name, alarm.tampered_record_count, age_seconds)
        if notice is not None:
            self._publish(notice)


def log_and_post_to_webhooks(
    notice: OverdueDomainChangeNotice | TamperedKeyNotice | LowDiskSpaceNotice,
    report: EventLogger,
    webhooks: Iterable[Webhook],
) -> None:
    """Log a notice, and post it to the webhooks as JSON."""
    fields = msgspec.to_builtins(notice)
    report(fields.pop("event"), **fields)
    for webhook in webhooks:
        webhook.send(msgspec.json.encode(notice))


class DomainMetrics:
    """The metrics of the domain and its members. Owned by the event loop."""

    def __init__(self, clock: Clock) -> None:
        """Start without samples."""
        self._clock = clock
        self._status: DomainStatus | None = None
        self._delayed = False
        self._altered: dict[str, int] = {}
        self._altered_at: dict[str, float] = {}

    def observe(self, status: DomainStatus, delayed: OverdueDomainChangeNotice | None) -> None:
        """Update the metrics of the domain and its members."""
        self._status, self._delayed = status, delayed is not None

    def set_rejected_request_count(self, member: str, refused: int, age_seconds: float = 0.0) -> None:
        """Set how many requests a member has rejected because of altered records."""
        if refused != self._altered.get(member):
            self._altered_at[member] = self._clock.monotonic() - age_seconds
        self._altered[member] = refused

    def collect_samples(self) -> Iterator[Sample]:
        """Yield the metrics of the domain and its current members."""
        status = self._status
        if status is None:
            return
        yield metrics.DOMAIN_VERSION_METRIC.sample(status.version)
        yield metrics.PENDING_DOMAIN_VERSION_METRIC.sample(status.in_flight or 0)
        yield metrics.DOMAIN_CHANGE_OVERDUE_METRIC.sample(self._delayed)
        for module in status.modules:
            if module.name:
                yield metrics.MODULE_DELAYS_DOMAIN_CHANGE_METRIC.sample(module.waited_for, module.name)
                yield metrics.SECURITY_MODULE_REACHABLE_METRIC.sample(module.reachable, module.name)
                if module.name in self._altered:  # a 0 before the first poll would make an old count rise again
                    yield metrics.TAMPERED_KEY_RECORDS_METRIC.sample(self._altered[module.name], module.name)
                if self._altered.get(module.name):
                    age = self._clock.monotonic() - self._altered_at[module.name]
                    yield metrics.TAMPER_ALARM_AGE_METRIC.sample(age, module.name)


class DomainMonitor:
    """Monitors one domain for delayed installations, tampered key records and low disk space."""

    def __init__(
        self,
        webhooks: Sequence[Webhook],
        delay_threshold_ms: int,
        status: Callable[[], DomainStatus],
        modules: Iterable[ModuleControlConnection],
        clock: Clock,
        report: EventLogger,
    ) -> None:
        """An installation counts as delayed after ``delay_threshold_ms``."""
        self._webhooks = webhooks
        self._metrics = DomainMetrics(clock)
        self.samples = self._metrics.collect_samples
        """Returns the metrics of the domain."""
        notify = partial(log_and_post_to_webhooks, report=report, webhooks=webhooks)
        self._delay_monitor = OverdueDomainChangeMonitor(status, notify, self._metrics, clock, delay_threshold_ms)
        self._alarm_monitor = TamperAlarmMonitor(modules, status, notify, self._metrics)
        self._disk_space_monitor = DiskSpaceMonitor(modules, status, notify)

    async def run(self) -> None:
        """Report overdue domain changes, tampered key records and low disk space, until cancelled."""
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(self._delay_monitor.run())
            tasks.create_task(self._alarm_monitor.run())
            tasks.create_task(self._disk_space_monitor.run())
            for webhook in self._webhooks:
                tasks.create_task(webhook.run())


async def describe_unreadable_keys(database: Database, ledger: DomainTokenChain) -> str:
    """Return why some keys are unusable after a database restore; empty if all are usable or the query fails."""
    try:
        found = report_unreadable_keys(await list_domain_keys_used_by_metadata(database), ledger.installed[0])
        return "; ".join(f"{problem}: {next_step}" for problem, next_step in found)
    except RepositoryError:
        return ""


async def read_backup_metrics(database: Database, ledger: DomainTokenChain) -> list[Sample]:
    """Return the metrics of the last backup; none if the database does not respond."""
    try:
        taken, needed = await read_last_backup(database) or (0, None)
        content = await read_last_backup_content(database)
        tests = filter(None, [await read_last_test(database)])
    except RepositoryError:
        return []
    backup = None if content is None else replace(content, domain_keys=needed or frozenset())
    is_restorable = backup is not None and has_dependable_way(find_ways_back(ledger.installed[0], backup))
    return [
        metrics.LAST_BACKUP_TIME_METRIC.sample(taken / 1000),
        metrics.BACKUP_RESTORABLE_METRIC.sample(is_restorable),
        *(metrics.BACKUP_TEST_TIME_METRIC.sample(tested / 1000, proof.value) for proof, tested in tests),
    ]


def create_webhooks(urls: Sequence[str], randomness: Randomness, report: EventLogger) -> list[Webhook]:
    """Return the webhooks at these URLs; raises OperatorError unless they use HTTPS or are on this host."""
    if not urls:
        return []
    from keystead.transport.http.webhook import Webhook, parse_webhook_url  # noqa: PLC0415 - its HTTP client is rarely needed

    try:
        return [Webhook(parse_webhook_url(text), randomness, report) for text in urls]
    except FormatError as error:
        # The URL may hold a secret, so it is not repeated.
        raise OperatorError(
            f"a webhook URL in the notify setting is invalid: {error}", "use the format https://host/path"
        ) from None
