"""The audit trail of the authentication service: who made sessions and changed identities (``spec/audit-trail.md``).

The service and the commands of its host write one trail, one after the other. It has a lock of its own, because that of
the register can be held for as long as a database takes to answer.
"""

import asyncio
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager, suppress
from typing import Final

from msgspec.structs import replace

from keystead.core.audit.identity_events import HOST_USER, REGISTER, Act, act_of_host, acts_block
from keystead.core.audit.writing import ServiceSigner, SharedTrail
from keystead.core.domain.state import operator_id
from keystead.core.identities.differences import differences
from keystead.core.identities.entry_fields import record_version
from keystead.core.identities.history import HISTORY_LEVEL
from keystead.core.identities.sealing_keys import StoredRegister, TrailEnd, with_trail_end
from keystead.core.ports import AppendOnlyLog, Clock, LockedDisk, LogUsage
from keystead.errors import NotWrittenDown, OperatorError
from keystead.primitives.digest import sha256
from keystead.primitives.openssh import OperatorKey
from keystead.services.authentication.reconciling import Merge

_ACT_ID_BYTES: Final = 16

RESERVE_BYTES: Final = 64 * 1024 * 1024
"""Disk space that is kept for revocations: for their records, and for the identity store, which is written whole."""
_MAX_RESERVE_FRACTION: Final = 0.1
"""Of a small disk."""
_REVOKING_ACTIONS: Final = ("iam:Delete", "iam:Detach", "iam:UpdateAccessKey")
"""Prefixes of the actions that may use half of the reserve."""


def _compute_reserve(act: Act, disk_size: int) -> float:
    """Return the bytes that must be free for this act to be recorded."""
    if act.standing.principal.startswith(HOST_USER):
        return 0
    reserve = min(RESERVE_BYTES, _MAX_RESERVE_FRACTION * disk_size)
    # Only half, because a user can switch an access key off and on for ever.
    return reserve / 2 if not act.code and act.standing.action.startswith(_REVOKING_ACTIONS) else reserve


class IdentityTrail:
    """Writes the trail, from any thread."""

    def __init__(
        self,
        lock: Callable[[], LockedDisk],
        log: AppendOnlyLog,
        key: OperatorKey,
        clock: Clock,
        level: Callable[[], int],
    ) -> None:
        """``lock`` returns a new handle of the trail's directory; ``key`` is that of the service's operator.

        ``level`` returns the format level in force.
        """
        self._level = level
        self._lock = lock
        self._clock = clock
        self._log = log
        self._trail = SharedTrail(log, ServiceSigner(key))
        self.operator: Final = operator_id(key.public)

    def record(self, *acts: Act) -> None:
        """Write acts down, durably and signed; raises NotWrittenDown, also if only the reserve is left for them."""
        with self._opened() as trail:
            usage = self._log.usage()
            if any(usage.free < _compute_reserve(act, usage.disk) for act in acts):
                raise NotWrittenDown(f"the last {usage.free} bytes of the disk are reserved for revocations")
            trail.record(acts_block(acts, self._clock.now()))
            trail.sign()

    def add_to_history(self, before: StoredRegister, after: StoredRegister) -> StoredRegister:
        """Return a changed register with this host's version in its history, if the format level allows one."""
        if before.history is None and self._level() < HISTORY_LEVEL:
            return after
        return record_version(before, after, self.operator, self._clock.now())

    def end(self) -> TrailEnd | None:
        """Return how far the trail goes, None if it is empty; raises NotWrittenDown if it cannot be continued."""
        with self._opened() as trail:
            uses, digest = trail.end
            return TrailEnd(self.operator, uses, digest) if uses else None

    @contextmanager
    def _opened(self) -> Iterator[SharedTrail]:
        """Lock the trail, and continue after what other processes have written."""
        try:
            with _held(self._lock(), patient=True):
                self._trail.follow()
                yield self._trail
        except OperatorError as error:
            raise NotWrittenDown(str(error)) from None
        except OSError as error:
            raise NotWrittenDown(f"the audit trail cannot be read: {error.strerror}") from None


@contextmanager
def _held(disk: LockedDisk, *, patient: bool) -> Iterator[None]:
    """Lock a disk for the block."""
    disk.hold(patient=patient)
    try:
        yield
    finally:
        disk.release()


class ArchivedIdentityTrail(SharedTrail):
    """The trail as the archiver gets it. It has files of its own, because the one that writes runs on other threads."""

    def __init__(
        self, lock: Callable[[], LockedDisk], log: AppendOnlyLog, key: OperatorKey, is_known: Callable[[], bool]
    ) -> None:
        """``is_known`` says whether all processes that read archives know this kind of trail. Before, it is empty."""
        super().__init__(log, ServiceSigner(key))
        self._lock = lock
        self._is_known = is_known

    @property
    def finished(self) -> int:
        """Number of the last part that does not change any more; 0 if there is none."""
        return super().finished if self._is_known() else 0

    def usage(self) -> LogUsage:
        """Return the oldest part, and the disk space that is used and free."""
        usage = super().usage()
        return usage if self._is_known() else usage._replace(oldest=0)

    def finish_older(self, moment: int) -> None:
        """End the current part if its first use is older than this moment, and nobody writes just now.

        Raises NotWrittenDown.
        """
        with suppress(OperatorError), _held(self._lock(), patient=False):
            super().finish_older(moment)


class TrailQueue:
    """Writes down acts of one event loop: those that come while others are written, in one block."""

    def __init__(self, trail: IdentityTrail) -> None:
        """Use this trail."""
        self.trail: Final = trail
        self.operator: Final = trail.operator
        self._waiting: list[Act] = []
        self._writing = asyncio.Lock()

    async def record(self, act: Act) -> None:
        """Return when an act is written down, durably; raises NotWrittenDown."""
        self._waiting.append(act)
        async with self._writing:
            if not any(one is act for one in self._waiting):
                return  # whoever wrote before took it along
            acts, self._waiting = self._waiting, []
            try:
                await asyncio.to_thread(self.trail.record, *acts)
            except BaseException:
                self._waiting = [one for one in acts if one is not act] + self._waiting  # each tries for itself
                raise


class Witness:
    """Writes down how somebody changes the register, before it is changed."""

    def __init__(self, trail: IdentityTrail, act: Act) -> None:
        """``act`` says who changes it; what is concerned follows from the change."""
        self._trail = trail
        self._act = act

    def complete(self, before: StoredRegister, after: StoredRegister) -> StoredRegister:
        """Return a register that is about to be stored, with its history and the end of the trail until now."""
        return with_trail_end(self._trail.add_to_history(before, after), self._trail.operator, self._trail.end())

    def record_merge(self, merge: Merge) -> None:
        """Write down a merge as an act of the service, if the trail can be written.

        A full trail must not keep revocations from this host, and the hosts that made the changes recorded them.
        """
        digest = sha256(merge.sealed)
        state = {"generation": str(merge.generation), "sha256": digest.hex(), "conflicts": ", ".join(merge.conflicts)}
        concerned = {**differences(merge.before, merge.after)}
        act = act_of_host(digest[:_ACT_ID_BYTES], "authentication", "merge-register", self._trail.operator)
        with suppress(NotWrittenDown):
            self._trail.record(
                replace(act, concerned={REGISTER: {**concerned.pop(REGISTER, {}), **state}, **concerned})
            )

    def record(self, before: StoredRegister, after: StoredRegister, sealed: bytes, generation: int) -> None:
        """Write down a change, with the digest of the new file; raises NotWrittenDown."""
        concerned: dict[str, Mapping[str, str]] = {**differences(before, after)}
        state = {"generation": str(generation), "sha256": sha256(sealed).hex()}
        self._act = replace(self._act, concerned={REGISTER: {**concerned.pop(REGISTER, {}), **state}, **concerned})
        self._trail.record(self._act)

    def withdraw(self, code: str) -> None:
        """Write down that the change did not come about; raises NotWrittenDown."""
        self._trail.record(replace(self._act, code=code))
