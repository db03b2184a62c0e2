"""Once a revocation has reached the backup, no host or restore that can read that backup accepts the credential."""

import random  # noqa: TID251 - seeded
import shutil
from datetime import UTC, datetime
from functools import partial

import pytest
from msgspec.structs import replace

from keystead.core.identities import client_certificates, principals
from keystead.core.identities.newer_users import NoticeRecord, read_notice_record, write_notice_record
from keystead.core.identities.principals import ClientCertificate, Identity
from keystead.core.identities.store import SealingKeyPurpose
from keystead.host.newer_users import NewerUsersMailbox
from keystead.host.system import HostDisk
from keystead.primitives.randomness import SystemRandomness
from keystead.services.authentication.credentials import CredentialStore
from keystead.services.authentication.forgotten_users import NewerUsersFollower
from tests.simulators import backup_host

site, host = backup_host.site, backup_host.host
SNAPSHOT_DIRECTORIES = ("authentication", "coordinator", "domain")
FAR_FUTURE_MS = 2**50


def open_users(data):
    return CredentialStore(HostDisk(data / "authentication"), SystemRandomness())


def is_accepted(users, credential):
    """``credential`` is the ID of an access key, or the fingerprint of a certificate."""
    found = (
        users.find(credential, None) if isinstance(credential, str) else users.find_certificate_holder(credential, 0)
    )
    return found is not None and not users.is_outdated


class History:
    """A host with automatic backups, its snapshots, and the credentials whose revocation has reached the target."""

    def __init__(self, host, seed=0):
        self.host, self.site, self.random = host, host.site, random.Random(seed)
        self.disk, self.mailbox = HostDisk(host.data / "authentication"), NewerUsersMailbox(host.data / "domain")
        self.snapshots, self.moments, self.revoked = [], [], set()
        self.restore_count = 0
        self.restart()

    def restart(self):
        self.host.start_coordinator()
        self.host.shipper._context = replace(self.host.shipper._context, pass_on_users=self.mailbox.put)  # noqa: SLF001
        self.host.ship()
        self.serving = open_users(self.host.data)
        self.follower = NewerUsersFollower(self.serving, self.disk, lambda _: None)
        self.host.run(self.follower.follow(self.mailbox))

    def add_user(self):
        users = self.host.open_users()
        user = Identity(f"arn:aws:iam::{backup_host.ACCOUNT}:user/{users.generate_id('')}", users.generate_id("AIDA"))
        key, certificate = (
            users.generate_access_key("AKIA"),
            ClientCertificate(self.random.randbytes(16), FAR_FUTURE_MS),
        )
        identities = principals.add_access_key((*users.identities, user), user.arn, key)
        users.replace_identities(client_certificates.add_certificate(identities, user.arn, certificate, 0))
        return key.id

    def end_access(self, **cleared):
        """Clear some fields of a user, or else remove it."""
        users = self.host.open_users()
        if holders := [user for user in users.identities[1:] if user.keys or user.certificates]:
            user = self.random.choice(holders)
            after = [replace(user, **cleared)] if cleared else []
            users.replace_identities((*(other for other in users.identities if other != user), *after))
            self.host.ship()
            self.revoked |= list_credentials([user]) - list_credentials(after)

    def replace_keys(self):
        self.host.open_users().replace_keys([SealingKeyPurpose.REGISTER], self.host.clock.now())
        self.host.ship()

    def take_snapshot(self):
        self.snapshots.append(self.site.folder / f"snapshot-{len(self.snapshots)}")
        for name in SNAPSHOT_DIRECTORIES:
            shutil.copytree(self.host.data / name, self.snapshots[-1] / name)
        self.host.idle()
        self.moments.append(datetime.fromtimestamp(self.host.clock.now() / 1000 + 1, UTC).isoformat())
        self.host.idle()

    def revert(self, changes_before_start=0):
        snapshot = self.random.choice(self.snapshots)
        for name in SNAPSHOT_DIRECTORIES:
            shutil.rmtree(self.host.data / name)
            shutil.copytree(snapshot / name, self.host.data / name)
        for _ in range(changes_before_start):
            self.add_user()
        self.restart()

    def reinstate(self):
        older = open_users(self.random.choice(self.snapshots)).current
        self.host.open_users().restore_old_version(older, 0, self.host.clock.now())

    def restore(self, *, is_earlier):
        self.restore_count += 1
        data = self.site.folder / f"restored-{self.restore_count}"
        self.site.restore("--data", data, "--accept-gap", *("--until", self.random.choice(self.moments)) * is_earlier)
        self.require_revoked(open_users(data))
        return open_users(data)

    def require_revoked(self, users):
        users.refresh()
        assert not [credential for credential in self.revoked if is_accepted(users, credential)]


def list_credentials(users):
    keys = {key.id for user in users for key in user.keys}
    return keys | {certificate.fingerprint for user in users for certificate in user.certificates}


@pytest.mark.parametrize("seed", range(4))
def test_no_generated_history_brings_a_revoked_credential_back(host, seed):
    history = History(host, seed)
    root_key = host.open_users().identities[0].keys[0].id
    for _ in range(4):
        history.add_user()
    history.take_snapshot()
    history.end_access()
    steps = [
        *(history.add_user, history.take_snapshot, history.restart, host.ship, history.end_access),
        *(partial(history.end_access, keys=()), partial(history.end_access, certificates=())),
        *(history.revert, partial(history.revert, 1), partial(history.revert, 5)),
    ]
    steps = [*steps, *steps, *(partial(history.restore, is_earlier=choice) for choice in (False, True))]
    for step in history.random.sample(steps, len(steps)):
        step()
        history.require_revoked(history.serving)
        assert is_accepted(history.serving, root_key)
    history.reinstate()
    history.require_revoked(history.serving)
    assert is_accepted(history.restore(is_earlier=True), root_key)


def test_a_reverted_host_keeps_the_users_of_both_sides(host):
    history = History(host)
    history.take_snapshot()
    forgotten = history.add_user()
    host.ship()
    history.revert(changes_before_start=1)
    assert is_accepted(history.serving, forgotten)
    assert len(history.serving.identities) == 3


def test_a_snapshot_with_memory_learns_of_a_revocation_in_its_next_round(host):
    """The coordinator does not start again, and has nothing to upload for a minute."""
    history = History(host)
    key = history.add_user()
    history.take_snapshot()
    resumed = host.shipper
    history.restart()
    history.end_access()
    host.ship()
    shutil.rmtree(history.host.data / "authentication")
    shutil.copytree(history.snapshots[0] / "authentication", host.data / "authentication")
    users = open_users(host.data)
    assert is_accepted(users, key)

    host.shipper = resumed
    host.ship()
    host.run(NewerUsersFollower(users, history.disk, lambda _: None).follow(history.mailbox))
    assert not is_accepted(users, key)


@pytest.mark.parametrize("changes_before_start", [0, 5])
def test_users_under_an_unknown_key_stop_the_host_until_an_operator_decides(host, changes_before_start):
    history = History(host)
    key = history.add_user()
    history.take_snapshot()
    history.end_access()
    history.replace_keys()
    for step in (partial(history.revert, changes_before_start), history.restart, history.revert):
        step()
        assert (history.serving.has_forgotten_users, is_accepted(history.serving, key)) == (True, False)
    write_notice_record(history.disk, NoticeRecord(read_notice_record(history.disk).generation))
    host.run(history.follower.follow(history.mailbox))
    assert is_accepted(history.serving, key)


def test_a_deactivated_key_stays_inactive_in_a_restore_and_is_not_deleted(host):
    history = History(host)
    history.add_user()
    history.take_snapshot()
    users = host.open_users()
    root, user = users.identities
    inactive = replace(user, keys=(replace(user.keys[0], active=False),))
    users.replace_identities((root, inactive))
    host.ship()
    assert history.restore(is_earlier=True).identities == (root, inactive)
