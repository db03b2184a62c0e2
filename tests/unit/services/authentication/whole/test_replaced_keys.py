"""Whoever finds a former key of the register makes no sessions that last, reads nothing new, and changes nothing."""

import pytest

from keystead.core.identities.principals import Identity, add_access_key, put_identity, remove_access_key
from keystead.core.identities.store import SealingKey, SealingKeyPurpose
from keystead.services.authentication.credentials import CredentialStore
from tests.simulators.simulated_host import DEFAULT_TIME_MS
from tests.unit.services.authentication.joined_services import Database, Domain, Host, Wire
from tests.unit.services.authentication.session_forgery import (
    ACCOUNT,
    ALICE,
    APP,
    HOUR,
    IDS,
    RANDOMNESS,
    ROOT,
    YEAR,
    forge_session_token,
    is_session_accepted,
    make_session,
    make_store,
)


def read_stored_content(store):
    """Return all that the register contains, as whoever has a copy of the disk reads it."""
    return store.current


def get_session_keys(store):
    """Return the keys of sessions."""
    return read_stored_content(store).session_keys


@pytest.mark.parametrize("version", ["0.2", "now"])
def test_a_replaced_key_cannot_forge_new_or_long_lived_sessions(version):
    """None of a root user, none with a second factor, none from now on, and none that is longer than sessions are."""
    store = make_store(version=version)
    found, true = get_session_keys(store), make_session(ROOT, DEFAULT_TIME_MS, second_factor=True)
    assert is_session_accepted(store, true, forge_session_token(found, true))
    store.replace_keys(SealingKeyPurpose, DEFAULT_TIME_MS)
    for false in (
        true,
        make_session(ROOT, DEFAULT_TIME_MS),
        make_session(ROOT, DEFAULT_TIME_MS, expires=DEFAULT_TIME_MS + 10 * YEAR, second_factor=True),
        make_session(ALICE, DEFAULT_TIME_MS, second_factor=True),
        make_session(ALICE, DEFAULT_TIME_MS + 1),
        make_session(ALICE, DEFAULT_TIME_MS, expires=DEFAULT_TIME_MS + YEAR),
        make_session(APP, DEFAULT_TIME_MS, expires=DEFAULT_TIME_MS + 13 * HOUR),
    ):
        assert not is_session_accepted(store, false, forge_session_token(found, false), false.issued)
    assert is_session_accepted(store, true, forge_session_token(get_session_keys(store), true))


@pytest.mark.parametrize("version", ["0.2", "now"])
def test_sessions_last_until_they_expire_or_are_revoked(version):
    """Those of users and roles survive a replacement, and a second one."""
    store = make_store(version=version)
    sessions = [
        (one, store.create_session_token(one))
        for one in (make_session(ALICE, DEFAULT_TIME_MS), make_session(APP, DEFAULT_TIME_MS))
    ]
    store.replace_keys(SealingKeyPurpose, DEFAULT_TIME_MS + 1)
    store.replace_keys([SealingKeyPurpose.SESSIONS], DEFAULT_TIME_MS + 2)
    assert all(is_session_accepted(store, *one, DEFAULT_TIME_MS + 3) for one in sessions)
    assert not any(is_session_accepted(store, *one, DEFAULT_TIME_MS + HOUR) for one in sessions)
    store.replace_keys([SealingKeyPurpose.SESSIONS], DEFAULT_TIME_MS + 3, revoke_sessions=True)
    assert not any(is_session_accepted(store, *one, DEFAULT_TIME_MS + 4) for one in sessions)


def test_a_replaced_key_is_deleted_once_its_sessions_have_expired():
    """With the next replacement after 36 hours."""
    store = make_store(version="now")
    for passed, left in ((0, 2), (1, 3), (37, 2)):
        store.replace_keys([SealingKeyPurpose.SESSIONS], DEFAULT_TIME_MS + passed * HOUR)
        assert len(get_session_keys(store)) == left


def test_the_session_sealing_key_is_replaced_each_month():
    """Nobody notices: all sessions go on, those with a second factor too. Then the former one ends."""
    host = Host("a", Domain(), Database(), Wire())
    host.domain.set_operators(host.person)
    host.start()
    host.credentials.replace_identities(tuple(Identity(arn, unique_id) for arn, unique_id in IDS.items()))
    month = 720 * HOUR
    host.follow(now=DEFAULT_TIME_MS)
    host.follow(now=DEFAULT_TIME_MS + month - 1)
    assert [key.generation for key in get_session_keys(host.credentials)] == [1]
    strong = make_session(
        ALICE, DEFAULT_TIME_MS + month - 1, second_factor=True, expires=DEFAULT_TIME_MS + month + 35 * HOUR
    )
    token = host.credentials.create_session_token(strong)
    host.follow(now=DEFAULT_TIME_MS + month)
    assert [key.generation for key in get_session_keys(host.credentials)] == [2, 1]
    assert is_session_accepted(host.credentials, strong, token, DEFAULT_TIME_MS + month + 34 * HOUR)
    host.follow(now=DEFAULT_TIME_MS + month + 36 * HOUR)
    assert [key.generation for key in get_session_keys(host.credentials)] == [2]


def test_a_removed_service_replaces_no_key():
    """Nobody would take it from it."""
    host = Host("a", Domain(), Database(), Wire())
    host.domain.set_operators(host.person)
    host.start().follow(now=DEFAULT_TIME_MS)
    host.domain.set_operators()
    host.follow(now=DEFAULT_TIME_MS + 9_000 * HOUR)
    assert [key.generation for key in get_session_keys(host.credentials)] == [1]


def test_revoked_sessions_stay_revoked_on_other_hosts_and_after_a_restart():
    """As soon as they have the register."""
    store = make_store(version="now")
    session = make_session(APP, DEFAULT_TIME_MS)
    token = store.create_session_token(session)
    other = CredentialStore(vars(store.file)["_disk"], RANDOMNESS)
    assert is_session_accepted(other, session, token, DEFAULT_TIME_MS)
    store.revoke_sessions("AROAAPP", DEFAULT_TIME_MS + 1, DEFAULT_TIME_MS + 1)
    other.refresh()
    assert not any(is_session_accepted(one, session, token, DEFAULT_TIME_MS + 1) for one in (store, other))
    later = make_session(APP, DEFAULT_TIME_MS + 1)
    assert is_session_accepted(other, later, store.create_session_token(later), DEFAULT_TIME_MS + 1)


def test_each_key_can_be_replaced_alone():
    """The others stay as they are. A register of version 0.2 has one key for everything, and gets them all."""
    store = make_store(version="now")

    def present():
        stored = read_stored_content(store)
        return [bytes(store.file.key.view), stored.session_keys[0].secret, stored.bucket_keys[0].secret]

    for number, purpose in enumerate(
        (SealingKeyPurpose.REGISTER, SealingKeyPurpose.SESSIONS, SealingKeyPurpose.BUCKETS)
    ):
        before = present()
        store.replace_keys([purpose], DEFAULT_TIME_MS)
        assert [one != other for one, other in zip(before, present(), strict=True)] == [
            place == number for place in range(3)
        ]
    old = make_store(version="0.2")
    only = bytes(old.file.key.view)
    assert {key.secret for key in (*read_stored_content(old).session_keys, *read_stored_content(old).bucket_keys)} == {
        only
    }
    old.replace_keys([SealingKeyPurpose.SESSIONS], DEFAULT_TIME_MS)
    assert only not in (
        bytes(old.file.key.view),
        read_stored_content(old).session_keys[0].secret,
        read_stored_content(old).bucket_keys[0].secret,
    )


def test_what_was_revoked_stays_revoked_after_a_replacement():
    """Access keys that are left work as before, also after a restart."""
    store = make_store(version="0.2")
    kept, gone = store.generate_access_key("AKIA"), store.generate_access_key("AKIA")
    store.replace_identities(add_access_key(add_access_key(store.identities, ALICE, kept), ALICE, gone))
    store.replace_identities(put_identity(store.identities, Identity(ROOT, ACCOUNT)))
    store.replace_identities(remove_access_key(store.identities, gone.id))
    store.replace_keys(SealingKeyPurpose, DEFAULT_TIME_MS)
    for one in (store, CredentialStore(vars(store.file)["_disk"], RANDOMNESS)):
        assert one.find(kept.id, None) is not None
        assert one.find(gone.id, None) is None


def test_sessions_cannot_be_made_in_advance():
    """A session that begins in an hour is refused until then, whoever made it."""
    store = make_store(version="now")
    later = make_session(ALICE, DEFAULT_TIME_MS + HOUR)
    token = store.create_session_token(later)
    assert not is_session_accepted(store, later, token)
    assert is_session_accepted(store, later, token, DEFAULT_TIME_MS + HOUR - 300_000)


def test_the_repr_of_a_sealing_key_hides_the_secret():
    """A printed key has only its generation."""
    assert repr(SealingKey(7, bytes(32))) == "SealingKey(7)"
