"""Stored credentials: sealed, durable, reloaded after changes by another process, refused if tampered with."""

import pytest
from msgspec import msgpack
from msgspec.structs import astuple, replace

from keystead.core.identities.principals import Identity, put_identity
from keystead.core.identities.store import SealingKeyPurpose
from keystead.errors import FormatError, NeedsHigherLevel, SealError, UnknownSealingKey
from keystead.identifiers import AccountId
from keystead.persistence.stores.sealed_file import SealedFile
from keystead.primitives.labels import DomainSeparationLabel
from keystead.primitives.randomness import SystemRandomness
from keystead.services.authentication.credentials import MAX_RELOADS_AFTER_FAILED_LOOKUPS, CredentialStore
from tests.simulators.simulated_host import DEFAULT_TIME_MS, MemoryDisk, SeededRandomness

ACCOUNT = AccountId("123456789012")


def make_disk() -> MemoryDisk:
    """Return an empty disk."""
    return MemoryDisk(SeededRandomness(7, "authentication"))


def test_credentials_survive_a_restart_and_are_sealed_on_disk() -> None:
    """A new store on the same disk knows the access key; the secret is nowhere on the disk in clear."""
    disk = make_disk()
    store = CredentialStore(disk, SystemRandomness())
    access_key_id, secret = store.create_root_user(ACCOUNT)
    again = CredentialStore(disk, SystemRandomness())
    found = again.find(access_key_id, None)
    assert found is not None
    assert bytes(found.secret.view) == secret.encode()
    assert [identity.account for identity in again.identities] == [ACCOUNT]
    sealed = disk.read("credentials.sealed")
    assert sealed is not None
    assert secret.encode() not in sealed
    assert secret not in repr(found) + repr(again.identities)


@pytest.mark.parametrize(
    ("name", "content", "error"),
    [
        ("credentials.sealed", b"\x04" + bytes(80), FormatError),
        ("credentials.sealed", b"\x03" + bytes(80), UnknownSealingKey),
        ("credentials.sealed", b"\x01" + bytes(80), SealError),
        ("credentials.sealed", b"\x01", SealError),
        ("credentials.key", bytes(31), FormatError),
        ("credentials.key", bytes(32), SealError),
    ],
    ids=[
        "another format",
        "under another key",
        "nothing that opens",
        "nothing sealed",
        "a key too short",
        "another key",
    ],
)
def test_altered_credentials_stop_the_service(name: str, content: bytes, error: type[Exception]) -> None:
    """A store that was altered is refused at the start instead of starting with fewer users."""
    disk = make_disk()
    CredentialStore(disk, SystemRandomness()).create_root_user(ACCOUNT)
    disk.write(name, content)
    with pytest.raises(error):
        CredentialStore(disk, SystemRandomness())


def test_a_lost_sealing_key_is_not_regenerated() -> None:
    """With the credentials there and their key gone, a new key would hide the loss: the start is refused."""
    disk = make_disk()
    CredentialStore(disk, SystemRandomness()).create_root_user(ACCOUNT)
    disk.remove("credentials.key")
    with pytest.raises(SealError):
        CredentialStore(disk, SystemRandomness())
    assert disk.read("credentials.key") is None


def test_changes_by_another_process_are_visible_at_once() -> None:
    """New principals are found by reloading the register, removed ones disappear with the next refresh."""
    disk = make_disk()
    service, command = (CredentialStore(disk, SystemRandomness()) for _ in range(2))
    first, _ = command.create_root_user(ACCOUNT)
    assert service.find(first, None) is not None
    assert service.find("AKIANOBODY", None) is None
    command.replace_identities(put_identity((), Identity(f"arn:aws:iam::{ACCOUNT}:user/bob", "AIDABOBBOB")))
    service.refresh()
    assert service.find(first, None) is None


def test_a_principal_added_by_another_process_can_be_named_at_once() -> None:
    """The register is looked at once for all who are unknown, however many a policy names."""
    disk = CountingDisk(SeededRandomness(7, "authentication"))
    service, command = (CredentialStore(disk, SystemRandomness()) for _ in range(2))
    bob = f"arn:aws:iam::{ACCOUNT}:user/bob"
    command.replace_identities(put_identity((), Identity(bob, "AIDABOBBOB")))
    assert service.find_existing_principals(("AIDABOBBOB", "AIDANOBODY")) == {bob: "AIDABOBBOB"}
    before = disk.reads
    assert service.find_existing_principals((bob, ACCOUNT)) == {bob: "AIDABOBBOB", ACCOUNT: ACCOUNT}
    assert disk.reads == before
    assert service.find_existing_principals(("AIDANOBODY", "AIDANOBODYELSE")) == {}
    assert disk.reads == before + 1


def test_an_altered_identity_store_changes_nothing() -> None:
    """The loaded credentials stay in use, and ``refresh`` raises."""
    disk = make_disk()
    service = CredentialStore(disk, SystemRandomness())
    first, _ = service.create_root_user(ACCOUNT)
    disk.write("credentials.sealed", b"\x01" + bytes(80))
    with pytest.raises(SealError):
        service.refresh()
    disk.write("credentials.sealed", b"\x02" + bytes(80))
    assert service.find("AKIANOBODY", None) is None
    assert service.find(first, None) is not None


def test_an_inactive_access_key_authenticates_nobody() -> None:
    """It stays in the register, and can be activated again."""
    store = CredentialStore(make_disk(), SystemRandomness())
    access_key_id, _ = store.create_root_user(ACCOUNT)
    (root,) = store.identities
    (key,) = root.keys
    store.replace_identities((replace(root, keys=(replace(key, active=False),)),))
    assert store.find(access_key_id, None) is None
    store.replace_identities((root,))
    assert store.find(access_key_id, None) is not None


def test_a_version_0_2_store_keeps_its_format_and_rejects_data_that_0_2_would_ignore() -> None:
    """Until its keys are replaced. A refused change changes nothing."""
    disk, bob = make_disk(), Identity(f"arn:aws:iam::{ACCOUNT}:user/bob", "AIDABOB")
    SealedFile(disk, "credentials", DomainSeparationLabel.CREDENTIALS, SystemRandomness()).save(
        msgpack.encode([astuple(bob)[:7]])
    )
    store = CredentialStore(disk, SystemRandomness())
    managed = (replace(bob, managed=("arn:aws:iam::123456789012:policy/read",)),)
    with pytest.raises(NeedsHigherLevel):
        store.replace_identities(managed)
    assert store.identities == (bob,)
    store.replace_identities((replace(bob, tags={"team": "red"}),))
    written = msgpack.decode(store.file.read() or b"")
    assert written == [[bob.arn, bob.unique_id, [], "", {"team": "red"}, [], ""]]
    store.replace_keys(SealingKeyPurpose, DEFAULT_TIME_MS)
    store.replace_identities(managed)
    assert CredentialStore(disk, SystemRandomness()).identities == managed


class CountingDisk(MemoryDisk):
    """Counts how often something is read."""

    reads = 0

    def read(self, name: str) -> bytes | None:
        """Count, and read."""
        self.reads += 1
        return super().read(name)


def test_unknown_access_keys_do_not_reload_the_store_each_time() -> None:
    """It may be large, and whoever asks has proven nothing; a new access key is known after the next look at last."""
    disk = CountingDisk(SeededRandomness(7, "authentication"))
    store = CredentialStore(disk, SystemRandomness())
    before = disk.reads
    for number in range(1_000):
        assert store.find(f"AKIA{number:016}", None) is None
    assert disk.reads - before == MAX_RELOADS_AFTER_FAILED_LOOKUPS
    access_key_id, _ = CredentialStore(disk, SystemRandomness()).create_root_user(ACCOUNT)
    assert store.find(access_key_id, None) is None
    store.refresh()
    before = disk.reads
    assert store.find(access_key_id, None) is not None
    assert disk.reads == before
