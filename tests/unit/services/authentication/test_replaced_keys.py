"""Whoever finds a former key of the register makes no sessions that last, reads nothing new, and changes nothing."""

import pytest
from msgspec import msgpack

from keystead.core.identities.register import AccessKey, Identity, add_access_key, put_identity, remove_access_key
from keystead.core.identities.sealing_keys import Purpose, SealingKey
from keystead.core.identities.session import StsSession
from keystead.errors import ServiceError
from keystead.identifiers import AccountId, root_arn
from keystead.persistence.sealed_file import SealedFile
from keystead.primitives.labels import Label
from keystead.services.authentication.authenticator import SigningKeys
from keystead.services.authentication.credentials import SealedCredentials
from keystead.services.authentication.session_tokens import seal_session
from tests.simulators.simulated_host import START, MemoryDisk, SeededRandomness
from tests.unit.services.authentication.joined_services import Database, Domain, Host, Wire

DICE = SeededRandomness(5, "old disk")
ACCOUNT = AccountId("111122223333")
ROOT, ALICE, APP = root_arn(ACCOUNT), f"arn:aws:iam::{ACCOUNT}:user/alice", f"arn:aws:iam::{ACCOUNT}:role/app"
IDS = {ROOT: ACCOUNT, ALICE: "AIDAALICE", APP: "AROAAPP"}
HOUR, YEAR = 3_600_000, 31_536_000_000


def service_of(*, version):
    """Return a service with a root user, a user and a role, whose register this or an earlier version made."""
    disk = MemoryDisk(DICE)
    identities = tuple(Identity(arn, unique_id) for arn, unique_id in IDS.items())
    if version == "0.2":
        SealedFile(disk, "credentials", Label.CREDENTIALS, DICE).save(msgpack.encode(identities))
        return SealedCredentials(disk, DICE)
    store = SealedCredentials(disk, DICE)
    store.replace(identities)
    return store


def session_of(arn, issued, **members):
    """Return a session that lasts an hour."""
    key = AccessKey(f"ASIA{DICE.token(6).hex().upper()}", b"chosen by its maker")
    fields = {"issued": issued, "expires": issued + HOUR, "name": "web" if arn == APP else "", **members}
    return StsSession(key=key, arn=arn, unique_id=IDS[arn], **fields)


def works(store, session, token, now=START):
    """Whether a request with the session's credentials is accepted."""
    try:
        return SigningKeys(store).credential(session.key.id, token.encode(), now) is not None
    except ServiceError:
        return False


def made_with(keys, session):
    """Return the token that somebody makes with a copy of the service's keys."""
    return seal_session(session, keys, DICE)


def stored_by(store):
    """Return all that the register contains, as whoever has a copy of the disk reads it."""
    return store.stored


def keys_of(store):
    """Return the keys of sessions."""
    return stored_by(store).session_keys


@pytest.mark.parametrize("version", ["0.2", "now"])
def test_a_former_key_makes_no_session_that_lasts(version):
    """None of a root user, none with a second factor, none from now on, and none that is longer than sessions are."""
    store = service_of(version=version)
    found, true = keys_of(store), session_of(ROOT, START, second_factor=True)
    assert works(store, true, made_with(found, true))
    store.replace_keys(Purpose, START)
    for false in (
        true,
        session_of(ROOT, START),
        session_of(ROOT, START, expires=START + 10 * YEAR, second_factor=True),
        session_of(ALICE, START, second_factor=True),
        session_of(ALICE, START + 1),
        session_of(ALICE, START, expires=START + YEAR),
        session_of(APP, START, expires=START + 13 * HOUR),
    ):
        assert not works(store, false, made_with(found, false), false.issued)
    assert works(store, true, made_with(keys_of(store), true))


@pytest.mark.parametrize("version", ["0.2", "now"])
def test_sessions_last_until_they_end_or_are_ended(version):
    """Those of users and roles survive a replacement, and a second one."""
    store = service_of(version=version)
    sessions = [(one, store.token(one)) for one in (session_of(ALICE, START), session_of(APP, START))]
    store.replace_keys(Purpose, START + 1)
    store.replace_keys([Purpose.SESSIONS], START + 2)
    assert all(works(store, *one, START + 3) for one in sessions)
    assert not any(works(store, *one, START + HOUR) for one in sessions)
    store.replace_keys([Purpose.SESSIONS], START + 3, end_sessions=True)
    assert not any(works(store, *one, START + 4) for one in sessions)


def test_a_key_that_opens_no_session_any_more_is_forgotten():
    """With the next replacement after 36 hours."""
    store = service_of(version="now")
    for passed, left in ((0, 2), (1, 3), (37, 2)):
        store.replace_keys([Purpose.SESSIONS], START + passed * HOUR)
        assert len(keys_of(store)) == left


def test_the_key_of_sessions_is_replaced_each_month():
    """Nobody notices: all sessions go on, those with a second factor too. Then the former one ends."""
    host = Host("a", Domain(), Database(), Wire())
    host.domain.have(host.person)
    host.start()
    host.credentials.replace(tuple(Identity(arn, unique_id) for arn, unique_id in IDS.items()))
    month = 720 * HOUR
    host.follow(now=START)
    host.follow(now=START + month - 1)
    assert [key.generation for key in keys_of(host.credentials)] == [1]
    strong = session_of(ALICE, START + month - 1, second_factor=True, expires=START + month + 35 * HOUR)
    token = host.credentials.token(strong)
    host.follow(now=START + month)
    assert [key.generation for key in keys_of(host.credentials)] == [2, 1]
    assert works(host.credentials, strong, token, START + month + 34 * HOUR)
    host.follow(now=START + month + 36 * HOUR)
    assert [key.generation for key in keys_of(host.credentials)] == [2]


def test_a_removed_service_replaces_no_key():
    """Nobody would take it from it."""
    host = Host("a", Domain(), Database(), Wire())
    host.domain.have(host.person)
    host.start().follow(now=START)
    host.domain.have()
    host.follow(now=START + 9_000 * HOUR)
    assert [key.generation for key in keys_of(host.credentials)] == [1]


def test_ended_sessions_stay_ended_on_other_hosts_and_after_a_restart():
    """As soon as they have the register."""
    store = service_of(version="now")
    session = session_of(APP, START)
    token = store.token(session)
    other = SealedCredentials(vars(store.file)["_disk"], DICE)
    assert works(other, session, token, START)
    store.end_sessions("AROAAPP", START + 1, START + 1)
    other.refresh()
    assert not any(works(one, session, token, START + 1) for one in (store, other))
    later = session_of(APP, START + 1)
    assert works(other, later, store.token(later), START + 1)


def test_each_key_can_be_replaced_alone():
    """The others stay as they are. A register of version 0.2 has one key for everything, and gets them all."""
    store = service_of(version="now")

    def present():
        stored = stored_by(store)
        return [bytes(store.file.key.view), stored.session_keys[0].secret, stored.bucket_keys[0].secret]

    for number, purpose in enumerate((Purpose.REGISTER, Purpose.SESSIONS, Purpose.BUCKETS)):
        before = present()
        store.replace_keys([purpose], START)
        assert [one != other for one, other in zip(before, present(), strict=True)] == [
            place == number for place in range(3)
        ]
    old = service_of(version="0.2")
    only = bytes(old.file.key.view)
    assert {key.secret for key in (*stored_by(old).session_keys, *stored_by(old).bucket_keys)} == {only}
    old.replace_keys([Purpose.SESSIONS], START)
    assert only not in (
        bytes(old.file.key.view),
        stored_by(old).session_keys[0].secret,
        stored_by(old).bucket_keys[0].secret,
    )


def test_what_was_revoked_stays_revoked_after_a_replacement():
    """Access keys that are left work as before, also after a restart."""
    store = service_of(version="0.2")
    kept, gone = store.new_key("AKIA"), store.new_key("AKIA")
    store.replace(add_access_key(add_access_key(store.register, ALICE, kept), ALICE, gone))
    store.replace(put_identity(store.register, Identity(ROOT, ACCOUNT)))
    store.replace(remove_access_key(store.register, gone.id))
    store.replace_keys(Purpose, START)
    for one in (store, SealedCredentials(vars(store.file)["_disk"], DICE)):
        assert one.find(kept.id, None) is not None
        assert one.find(gone.id, None) is None


def test_sessions_cannot_be_made_in_advance():
    """A session that begins in an hour is refused until then, whoever made it."""
    store = service_of(version="now")
    later = session_of(ALICE, START + HOUR)
    token = store.token(later)
    assert not works(store, later, token)
    assert works(store, later, token, START + HOUR - 300_000)


def test_keys_are_not_shown():
    """A printed key has only its generation."""
    assert repr(SealingKey(7, bytes(32))) == "SealingKey(7)"
