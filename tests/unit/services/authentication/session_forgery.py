"""Genuine and forged sessions of an identity store."""

from msgspec import msgpack

from keystead.core.identities.principals import AccessKey, Identity
from keystead.core.identities.session import StsSession
from keystead.errors import ServiceError
from keystead.identifiers import AccountId, root_arn
from keystead.persistence.stores.sealed_file import SealedFile
from keystead.primitives.labels import DomainSeparationLabel
from keystead.services.authentication.authenticator import SignatureVerifier
from keystead.services.authentication.credentials import CredentialStore
from keystead.services.authentication.session_tokens import seal_session
from tests.simulators.simulated_host import DEFAULT_TIME_MS, MemoryDisk, SeededRandomness

RANDOMNESS = SeededRandomness(5, "old disk")
ACCOUNT = AccountId("111122223333")
ROOT, ALICE, APP = root_arn(ACCOUNT), f"arn:aws:iam::{ACCOUNT}:user/alice", f"arn:aws:iam::{ACCOUNT}:role/app"
IDS = {ROOT: ACCOUNT, ALICE: "AIDAALICE", APP: "AROAAPP"}
HOUR, YEAR = 3_600_000, 31_536_000_000


def make_store(*, version):
    """Return a service with a root user, a user and a role, whose register this or an earlier version made."""
    disk = MemoryDisk(RANDOMNESS)
    identities = tuple(Identity(arn, unique_id) for arn, unique_id in IDS.items())
    if version == "0.2":
        SealedFile(disk, "credentials", DomainSeparationLabel.CREDENTIALS, RANDOMNESS).save(msgpack.encode(identities))
        return CredentialStore(disk, RANDOMNESS)
    store = CredentialStore(disk, RANDOMNESS)
    store.replace_identities(identities)
    return store


def make_session(arn, issued, **members):
    """Return a session that lasts an hour."""
    key = AccessKey(f"ASIA{RANDOMNESS.generate_bytes(6).hex().upper()}", b"chosen by its maker")
    fields = {"issued": issued, "expires": issued + HOUR, "name": "web" if arn == APP else "", **members}
    return StsSession(key=key, arn=arn, unique_id=IDS[arn], **fields)


def is_session_accepted(store, session, token, now=DEFAULT_TIME_MS):
    """Whether a request with the session's credentials is accepted."""
    try:
        return SignatureVerifier(store).find_credential(session.key.id, token.encode(), now) is not None
    except ServiceError:
        return False


def forge_session_token(keys, session):
    """Return the token that somebody makes with a copy of the service's keys."""
    return seal_session(session, keys, RANDOMNESS)
