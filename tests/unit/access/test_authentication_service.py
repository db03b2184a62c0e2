"""The messages of other services to the authentication service. All of them need a signature."""

import asyncio
from types import SimpleNamespace
from typing import get_args

import pytest
from msgspec import msgpack
from msgspec.structs import replace

from keystead.core.domain.state import Permission
from keystead.core.protocols import authentication as messages
from keystead.persistence.stores.sealed_file import SealedFile
from keystead.primitives.digest import sha256
from keystead.primitives.hpke import RecipientKey
from keystead.primitives.labels import DomainSeparationLabel as Label
from keystead.services.authentication.authenticator import Authenticator
from keystead.services.authentication.credentials import CredentialStore
from keystead.services.authentication.handover import IdentityStorePeerHandler
from keystead.services.authentication.server import CachingMacKeyProvider, ClientConnection
from keystead.services.authentication.storage_requests import StorageAuthorizer
from tests.simulators.identity_clients import REGION, IdentityClients
from tests.simulators.modules import ModuleDomain
from tests.simulators.parties import make_person
from tests.simulators.simulated_host import SeededRandomness
from tests.unit.access.channel import RecordingChannel
from tests.unit.access.variants import STRANGER

OPERATORS = {permission: make_person(permission.name.lower(), permission) for permission in Permission}
KEY_STORE_SERVICE = make_person("key-stores")
"""The configuration lists its key. The domain does not."""
SENDERS = {**OPERATORS, "key store service": KEY_STORE_SERVICE}
PERMITTED_SENDERS = {
    messages.AuthenticationBatch: {Permission.SERVE},
    messages.ChallengeResponse: {Permission.SERVE, Permission.IDENTIFY, Permission.KMIP},
    messages.ClientCertificatesRequest: {Permission.KMIP},
    messages.IdentityRequest: {Permission.IDENTIFY},
    messages.IdentityStoreSyncRequest: {Permission.VOUCH},
    messages.IdentityStoreUpdateRequest: {Permission.VOUCH},
    messages.KmipRequestBatch: {Permission.KMIP},
    messages.RegistryEncryptionKeysRequest: {"key store service"},
    messages.ResealBucketRecordsRequest: {Permission.SERVE},
    messages.S3RequestBatch: {Permission.SERVE},
}
HTTP_REQUEST = messages.AuthenticationRequest(b"", b"host", (b"keystead",), sha256(b""), "", secure=True)
MESSAGES_AFTER_CHALLENGE = {
    type(message): message
    for message in (
        messages.AuthenticationBatch(1, ()),
        messages.ClientCertificatesRequest(),
        messages.IdentityRequest(1, HTTP_REQUEST, b""),
        messages.KmipRequestBatch(1, ()),
        messages.ResealBucketRecordsRequest(0, ()),
        messages.S3RequestBatch(1, ()),
    )
}
"""They have no signature of their own, and follow the signed response to the connection's challenge."""
RECIPIENT = RecipientKey.generate(SeededRandomness(0, "recipient")).public_key


class Service(IdentityClients):
    def __init__(self):
        super().__init__()
        # A store in the format of version 0.2 is the only one for which every message can succeed.
        self.disk.remove("credentials.sealed")
        randomness = SeededRandomness(0, "store")
        SealedFile(self.disk, "credentials", Label.CREDENTIALS, randomness).save(msgpack.encode(()))
        self.credentials = CredentialStore(self.disk, randomness)
        self.domain = ModuleDomain(1).install_domain_key()
        self.state = replace(self.domain.state, operators=tuple(person.operator for person in OPERATORS.values()))
        session = SimpleNamespace(current_session=self.domain.negotiate_session("voucher"))
        self.mac_keys = CachingMacKeyProvider({REGION: session})

    def connect(self):
        store = self.credentials
        randomness = self.domain.randomness
        authenticator = Authenticator(store, frozenset({REGION}), randomness)
        storage = StorageAuthorizer(
            store, authenticator.signature_verifier, lambda: store.keys_and_settings.bucket_keys, [REGION], randomness
        )
        own = OPERATORS[Permission.VOUCH]
        key_stores = [KEY_STORE_SERVICE.key.public_key.ed25519]
        peers = IdentityStorePeerHandler(store, lambda: self.state, own.operator.id, own.key, key_stores)
        parts = (authenticator, storage, self.mac_keys, lambda: self.state, peers)
        return RecordingChannel(ClientConnection(*parts, self.domain.clock, randomness, self.requests))

    def is_accepted(self, kind, sender, key):
        """Whether the service serves a message in a sender's name, signed with a key."""
        channel = self.connect()
        challenge = messages.decode_message_to_front_end(channel.received[0]).nonce
        if kind is not messages.ChallengeResponse and kind not in MESSAGES_AFTER_CHALLENGE:
            return is_answered(channel, sign_message(kind, sender, key, challenge))
        signature = key.sign_ed25519(Label.AUTHENTICATION_CHALLENGE, challenge)
        channel.exchange(messages.encode(messages.ChallengeResponse(sender.operator.id, signature)))
        if kind is messages.ChallengeResponse:
            return channel.is_open
        return channel.is_open and is_answered(channel, MESSAGES_AFTER_CHALLENGE[kind])


def is_answered(channel, message):
    return asyncio.run(channel.exchange_and_wait(messages.encode(message))) is not None


def sign_message(kind, sender, key, challenge):
    if kind is messages.RegistryEncryptionKeysRequest:
        signature = key.sign_ed25519(Label.KEY_STORE_KEYS_REQUEST, challenge + RECIPIENT)
        return kind(sender.key.public_key.ed25519, RECIPIENT, signature)
    further = {"fingerprint": bytes(32)} if kind is messages.IdentityStoreSyncRequest else {}
    message = kind(
        operator=sender.operator.id, nonce=bytes(32), recipient=RECIPIENT, generation=0, key_id=b"", **further
    )
    signature = key.sign_ed25519(Label.NEWEST_REGISTER_REQUEST, message.encode_signed_content(challenge))
    return replace(message, signature=signature)


@pytest.mark.parametrize("kind", get_args(messages.ToService))
def test_a_message_needs_the_signature_of_a_permitted_service(kind):
    assert kind in PERMITTED_SENDERS, "say in PERMITTED_SENDERS who may send the message"
    service = Service()
    before = service.disk.snapshot()
    if kind in MESSAGES_AFTER_CHALLENGE:
        assert not is_answered(service.connect(), MESSAGES_AFTER_CHALLENGE[kind])
    for name, sender in SENDERS.items():
        key = STRANGER if name in PERMITTED_SENDERS[kind] else sender.key
        assert not service.is_accepted(kind, sender, key), name
    assert service.disk.snapshot() == before
    for name in PERMITTED_SENDERS[kind]:
        assert service.is_accepted(kind, SENDERS[name], SENDERS[name].key), name
