"""Finds the newest identity stores in the segments of a target."""

from collections.abc import Iterator, Sequence

from keystead.backup.target.targets import SegmentStore
from keystead.core.identities.newer_users import StoreVersion
from keystead.persistence.stores.shared_store import IDENTITY_STORE_NAME


def find_newest_users(store: SegmentStore, numbers: Sequence[int], known: int) -> dict[StoreVersion, int]:
    """Return the last version of each chain, if its generation is above ``known``; raises OSError, PeerUnavailable.

    Each version comes with the time at which its chain ends. The newest chain is not enough, because one that follows
    an earlier revert begins with the older users.
    """
    versions: dict[StoreVersion, int] = {}
    while (newest := store.read_newest(numbers)) is not None:
        first = newest.segment.chain.first_number
        if (generation := newest.segment.generations.get(IDENTITY_STORE_NAME, 0)) > known:
            chain = [number for number in numbers if number >= first]
            version = StoreVersion(generation, next(_read_version(store, chain, generation), b""))
            versions.setdefault(version, newest.segment.time)
        numbers = [number for number in numbers if number < first]
    return versions


def choose_restore_time(last_segment_time: int, now: int, heartbeat_ms: int) -> int:
    """Return a whole second after all that a host backed up before its revert, and before the chain that begins now.

    The full backup that new keys of the identity store need can be up to a heartbeat later than the last segment.
    """
    latest = min(last_segment_time + 2 * heartbeat_ms, now - 1000)
    return max(latest, last_segment_time + 1000) // 1000 * 1000


def _read_version(store: SegmentStore, chain: Sequence[int], generation: int) -> Iterator[bytes]:
    for _, segment in filter(None, store.read_each(reversed(chain))):
        if segment.generations.get(IDENTITY_STORE_NAME) != generation:
            return
        if sealed := segment.registers.get(IDENTITY_STORE_NAME):
            yield sealed
