"""How the storage service changes keys without writing the key repository."""

import pytest

from keystead.core.keys.record import AliasChange, KeyChange, KeyTransaction
from keystead.errors import DuplicateError, PeerUnavailable, RepositoryUnavailable
from keystead.services.storage.encryption.key_writer import KeyCreationWaiter
from tests.simulators.loop import simulate

ALIAS = AliasChange("1" * 12, "us-east-1", "alias/aws/s3", "new", None)


def apply_change(replaces, found_after, owner_of_alias=None):
    """Apply a change, whose key the repository has after some looks."""

    class Reader:
        looks = 0

        async def get_durable_record(self, _key_id):
            self.looks += 1
            return "record" if self.looks > found_after else None

        async def resolve_alias(self, *_place):
            return owner_of_alias

    key = KeyChange("new", "1" * 12, "us-east-1", replaces, b"head", bytes(16))
    simulate(lambda: KeyCreationWaiter(Reader()).apply(KeyTransaction((key,), (ALIAS,))), 1, 60.0)


def test_a_new_key_is_waited_for():
    """Objects are encrypted under it at once."""
    apply_change(b"", 3)
    with pytest.raises(PeerUnavailable):
        apply_change(b"", 1_000)


def test_a_concurrently_created_key_wins():
    """Then that is used."""
    with pytest.raises(DuplicateError):
        apply_change(b"", 3, "other")


def test_a_key_that_is_stored_between_the_two_reads_of_a_poll_is_no_duplicate():
    """Otherwise the request would be sent again, and a module would reject it as a replay."""
    apply_change(b"", 1, "new")
    with pytest.raises(PeerUnavailable):  # the alias does not prove that the key is durable
        apply_change(b"", 1_000, "new")


def test_a_key_usage_update_is_not_waited_for():
    """It would hold up the object."""
    with pytest.raises(RepositoryUnavailable):
        apply_change(b"former head", 0)
