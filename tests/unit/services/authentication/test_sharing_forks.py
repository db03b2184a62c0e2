"""When the database loses a commit and two hosts continue from the same version, no revocation is undone."""

import asyncio
import json
from random import Random  # noqa: TID251 - seeded

import pytest
from msgspec.structs import replace

from keystead.core.identities.history import MAX_HISTORY_ITEMS
from keystead.core.identities.principals import Identity, add_access_key
from keystead.core.identities.store import SealingKeyPurpose
from keystead.core.objects.buckets import Bucket, decrypt_bucket_record, encrypt_bucket_record, reencrypt_bucket_record
from keystead.errors import ConflictError, SealError
from keystead.identifiers import Region
from tests.effort import choose_repetitions, use_random_seed
from tests.simulators.simulated_host import DEFAULT_TIME_MS
from tests.unit.services.authentication.joined_services import ACCOUNT, SEEDED_RANDOMNESS
from tests.unit.services.authentication.sharing_hosts import Hosts


def add_users(host, *names):
    users = [Identity(f"arn:aws:iam::{ACCOUNT}:user/{name}", f"AIDA{name}") for name in names]
    host.credentials.replace_identities((*host.credentials.identities, *users))


def list_users(host):
    return {identity.name[2] for identity in host.credentials.identities[1:]}


def lose_commits(hosts, change):
    """Make a change that the database acknowledges and then forgets."""
    before = hosts.database.row
    change()
    hosts.database.row = before


def settle(hosts):
    for _ in range(4):
        hosts.poll()
    assert {host.credentials.file.ciphertext for host in hosts.all} == {hosts.database.row[1]}


@pytest.mark.parametrize("changes_elsewhere", [1, 3])
def test_both_sides_of_a_fork_keep_their_changes(changes_elsewhere):
    hosts = Hosts()
    first, second, _ = hosts.all
    lose_commits(hosts, lambda: (hosts.all[0].revoke(hosts.key), add_users(first, "ada")))
    names = [f"user{number}" for number in range(changes_elsewhere)]
    for name in names:
        add_users(second, name)
    settle(hosts)
    assert hosts.list_accepting_hosts() == []
    assert list_users(second) == {"ben", "ada", *names}
    assert [merge.conflicts for merge in first.merges] == [()]


def test_hosts_merge_without_the_database():
    """Also a fork with a lower generation, or a host that keeps changing the store would never learn of it."""
    hosts = Hosts()
    first, second, _ = hosts.all
    lose_commits(hosts, lambda: first.revoke(hosts.key))
    add_users(second, "ada")
    add_users(second, "bob")
    asyncio.run(second.sharing.synchronize_with_peers([second.make_peer_client("a")]))
    assert not second.has_access_key(hosts.key)
    assert list_users(second) == {"ben", "ada", "bob"}


def test_a_revocation_survives_a_fork_that_is_longer_than_the_history():
    hosts = Hosts()
    first, second, _ = hosts.all
    lose_commits(hosts, lambda: first.revoke(hosts.key))
    add_users(second, *[f"user{number}" for number in range(MAX_HISTORY_ITEMS)])
    assert second.credentials.current.history.compacted
    settle(hosts)
    assert hosts.list_accepting_hosts() == []
    assert len(list_users(first)) == MAX_HISTORY_ITEMS + 1


def test_a_host_that_was_away_for_longer_than_the_history_merges_nothing():
    hosts = Hosts()
    add_users(hosts.all[0], *[f"user{number}" for number in range(MAX_HISTORY_ITEMS)])
    settle(hosts)
    assert not any(host.merges for host in hosts.all)


def test_keys_that_both_sides_replaced_are_merged_into_new_ones():
    """No record of a bucket is lost, and a host that knows one side's keys knows none of the newest."""
    hosts = Hosts()
    first, second, _ = hosts.all
    lose_commits(
        hosts, lambda: first.credentials.replace_keys(SealingKeyPurpose, DEFAULT_TIME_MS, revoke_sessions=True)
    )
    second.credentials.replace_keys(SealingKeyPurpose, DEFAULT_TIME_MS)
    sides = [host.credentials.keys_and_settings for host in (first, second)]
    file_keys = {bytes(host.credentials.file.key.view) for host in (first, second)}
    bucket = Bucket(name="photos", account=ACCOUNT, region=Region("eu-central-1"), created=DEFAULT_TIME_MS)
    records = [encrypt_bucket_record(bucket, side.bucket_keys, SEEDED_RANDOMNESS) for side in sides]
    settle(hosts)
    merged = first.credentials.keys_and_settings
    assert bytes(first.credentials.file.key.view) not in file_keys
    assert not {key.secret for key in merged.session_keys} & {key.secret for key in sides[1].session_keys}
    for record, side in zip(records, sides, strict=True):
        assert side.key_store_keys[0].secret in [key.secret for key in merged.key_store_keys[1:]]
        assert decrypt_bucket_record(record, "photos", merged.bucket_keys) == bucket
        resealed = reencrypt_bucket_record(record, "photos", merged.bucket_keys, SEEDED_RANDOMNESS)
        assert decrypt_bucket_record(resealed, "photos", merged.bucket_keys[:1]) == bucket
        with pytest.raises(SealError):
            decrypt_bucket_record(resealed, "photos", (replace(side.bucket_keys[0], generation=3),))


def test_reinstating_an_older_store_applies_to_all_hosts():
    hosts = Hosts()
    first, second, _ = hosts.all
    older = first.credentials.current
    first.revoke(hosts.key)
    add_users(first, "ada")
    settle(hosts)
    second.credentials.restore_old_version(older, 0, DEFAULT_TIME_MS)
    settle(hosts)
    assert {len(host.credentials.identities) for host in hosts.all} == {len(older.identities)}
    assert hosts.list_accepting_hosts() == []


def test_before_level_4_a_fork_of_equal_generations_keeps_revocations_and_the_released_format():
    hosts = Hosts(has_histories=False)
    first, second, _ = hosts.all
    lose_commits(hosts, lambda: first.revoke(hosts.key))
    add_users(second, "ada")
    settle(hosts)
    assert hosts.list_accepting_hosts() == []
    assert list_users(second) == {"ben"}
    assert first.credentials.file.read()[0] == 0x9A  # an array of ten fields


class RandomForks:
    """Hosts that create and revoke access keys and policies, while the database goes back to any earlier row."""

    def __init__(self, seed):
        self.dice = Random(seed)
        self.hosts = Hosts()
        self.rows = [self.hosts.database.row]
        self.created: set[str] = set()
        self.revoked: set[str] = set()

    def step(self):
        host = self.dice.choice(self.hosts.all)
        if self.dice.random() < 0.3:
            self.hosts.database.row = self.dice.choice(self.rows)
        if self.dice.random() < 0.4:
            asyncio.run(host.synchronize(*self.dice.sample("abc", self.dice.randrange(3))))
        else:
            try:
                self.change(host.credentials)
            except ConflictError:
                host.credentials.file.destroy_old_key()
        self.rows.append(self.hosts.database.row)

    def change(self, credentials):
        register, kind = credentials.identities, self.dice.randrange(5)
        root, ben, *others = register
        if kind == 0:
            credentials.replace_keys([self.dice.choice(list(SealingKeyPurpose))], DEFAULT_TIME_MS)
        elif kind == 1 and others:
            gone = self.dice.choice(others)
            credentials.replace_identities(tuple(identity for identity in register if identity is not gone))
            self.revoked.add(gone.keys[0].id)
        elif kind == 2:
            name = credentials.generate_id("P")
            text = json.dumps({"Statement": {"Effect": "Deny", "Action": "*", "Resource": name}})
            ben = replace(ben, policies=(*ben.policies, text), policy_names=(*ben.policy_names, name))
            credentials.replace_identities((root, ben, *others))
            self.created.add(name)
        else:
            key = credentials.generate_access_key("AKIA")
            user = Identity(f"arn:aws:iam::{ACCOUNT}:user/{key.id}", credentials.generate_id("AIDA"))
            credentials.replace_identities(add_access_key((*register, user), user.arn, key))
            self.created.add(key.id)


@pytest.mark.slow
def test_after_any_forks_all_hosts_have_every_acknowledged_change():
    for _ in range(choose_repetitions(8, 1_000)):
        with use_random_seed() as seed:
            forks = RandomForks(seed)
            for _ in range(30):
                forks.step()
            settle(forks.hosts)
            _, ben, *others = forks.hosts.all[0].credentials.identities
            assert {*ben.policy_names, *[user.keys[0].id for user in others]} == forks.created - forks.revoked
