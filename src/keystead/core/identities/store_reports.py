"""Reports in which hosts say which generation of the identity store they use (``spec/identity-store.md``, section 6).

A host can lack changes that it cannot read, for example because it did not get the store's new key. It then leaves its
requests to a host that has them, as long as there is one. The host with the highest generation never does so.
"""

from collections.abc import Iterable, Mapping
from contextlib import suppress
from typing import Final, TypeAlias

import msgspec
from msgspec.structs import replace

from keystead.core.domain.state import DomainState, Permission
from keystead.core.encoding import StrictCodec
from keystead.errors import Refusal
from keystead.identifiers import OperatorId
from keystead.primitives.labels import DomainSeparationLabel
from keystead.primitives.openssh import OperatorKey
from keystead.primitives.signatures import verify_ed25519

REPORT_INTERVAL_SECONDS: Final = 2.0
MAX_SILENCE_SECONDS: Final = 8.0
"""A host whose report has not changed for this long counts as lost."""
MAX_LAG_SECONDS: Final = 10.0
"""Longer than ``MAX_SILENCE_SECONDS``, so that a host that is lost right after its change interrupts no other."""
CONFIRMED_WITHIN_PARAMETER: Final = "ConfirmedWithinMilliseconds"
UNCONFIRMED_MEMBER: Final = "UnconfirmedServices"
"""How a client of IAM asks which hosts may lack its change (``spec/aws-query.md``)."""
MISSING_STORE_PROBLEM: Final = "this host has no users, because no other host has sent it the identity store"
OUTDATED_STORE_PROBLEM: Final = (
    "another host serves with newer users, so revocations may be missing here: check the link to it"
)


class StoreReport(msgspec.Struct, frozen=True, array_like=True, tag=1):
    """What one authentication service signs every few seconds."""

    operator: OperatorId
    generation: int
    is_serving: bool
    """Whether the service has a session with the modules of every region."""
    time: int
    """Only makes each report differ from the one before, so that no clocks need to agree."""
    signature: bytes = b""


StoreReports: TypeAlias = Mapping[OperatorId, StoreReport]
_CODEC: Final[StrictCodec[StoreReport]] = StrictCodec(StoreReport, "a report on the identity store")


def sign_report(report: StoreReport, key: OperatorKey) -> bytes:
    """Return an unsigned report as it is stored."""
    signature = key.sign_ed25519(DomainSeparationLabel.REGISTER_REPORT, _CODEC.encode(report))
    return _CODEC.encode(replace(report, signature=signature))


def select_authentic_reports(rows: Iterable[bytes], state: DomainState) -> StoreReports:
    """Return the reports that the domain's authentication services signed."""
    services = state.get_operators_with_permission(Permission.VOUCH)
    reports = {}
    for row in rows:
        # Stops the database, or a removed host that can still write to it, from taking hosts out of service.
        with suppress(Refusal):
            report = _CODEC.decode(row)
            if service := services.get(report.operator):
                signed = _CODEC.encode(replace(report, signature=b""))
                label = DomainSeparationLabel.REGISTER_REPORT
                verify_ed25519(service.public_key.ed25519, label, signed, report.signature)
                reports[report.operator] = report
    return reports


class LagDetector:
    """Decides from successive reports whether this host should leave its requests to others."""

    def __init__(self, missed_generation: int = 0, now: float = 0.0) -> None:
        """``missed_generation`` is the one for which the host had stopped serving before it was started at ``now``."""
        self._reports: dict[OperatorId, StoreReport] = {}
        self._renewal_times: dict[OperatorId, float] = {}
        self.missing_generation = missed_generation
        self._missing_since = now - 2 * MAX_LAG_SECONDS
        self._presumed = missed_generation, now + MAX_SILENCE_SECONDS
        """The host that had that generation counts as serving until it has had the time to report again."""

    def observe(self, reports: StoreReports, now: float) -> None:
        """Note which hosts have renewed their report. ``now`` is a monotonic time in seconds."""
        for operator, report in reports.items():
            # The first report that is seen may be that of a host that was lost long ago.
            if self._reports.get(operator, report) != report:
                self._renewal_times[operator] = now
            self._reports[operator] = report

    def find_newest_generation(self, now: float) -> int:
        """Return the highest generation with which a host is serving; 0 if none is known to serve."""
        live = [self._reports[host] for host, time in self._renewal_times.items() if now - time < MAX_SILENCE_SECONDS]
        generation, until = self._presumed
        return max([generation if now < until else 0, *(report.generation for report in live if report.is_serving)])

    def check_lag(self, own_generation: int, now: float) -> bool:
        """Return whether a serving host has had a change for too long that this host lacks."""
        newest = self.find_newest_generation(now)
        if newest <= own_generation:
            return False  # keeps the time, or each outage of the database would let revoked credentials in for longer
        # Wait for one generation at a time: under a steady stream of changes, a sound host is always slightly behind.
        if not own_generation < self.missing_generation <= newest:
            self.missing_generation, self._missing_since = newest, now
        return now - self._missing_since >= MAX_LAG_SECONDS
