"""The register and its keys go to authentication services of the domain alone, and what these get is genuine."""

import asyncio

import pytest
from msgspec.structs import replace

from keystead.core.domain.state import Permission
from keystead.core.protocols import authentication
from keystead.core.protocols.authentication import IdentityStoreResponse
from keystead.errors import KeysteadError, NotPermitted, PeerUnavailable, SealError, SignatureError
from keystead.persistence.stores.sealed_file import SealedFile
from keystead.primitives.hpke import RecipientKey
from keystead.primitives.labels import DomainSeparationLabel
from keystead.services.authentication.handover import IdentityStorePeerHandler
from keystead.transport.modules.session_keeper import OperatorIdentity
from tests.simulators.parties import make_person
from tests.simulators.simulated_host import MemoryDisk
from tests.unit.services.authentication.joined_services import ACCOUNT, SEEDED_RANDOMNESS, Database, Domain, Host, Wire

FRONT_END = make_person("front-end", Permission.SERVE)


class JoinScenario:
    """A first host with a register, and a second one that wants it."""

    def __init__(self):
        self.wire, self.database, self.domain = Wire(), Database(), Domain()
        self.first, self.second = (Host(name, self.domain, self.database, self.wire) for name in ("a", "b"))
        self.domain.set_operators(self.first.person, self.second.person, FRONT_END)
        self.first.start().credentials.create_root_user(ACCOUNT)

    def is_refused(self, host=None):
        """Whether a host gets nothing."""
        with pytest.raises(KeysteadError):
            asyncio.run((host or self.second).join("a"))
        return True


def test_a_new_host_gets_the_identity_store_with_its_key():
    """As soon as the first one has recorded that it may have them."""
    joining = JoinScenario()
    assert joining.is_refused()
    assert not joining.first.follow()
    key = joining.first.register_ben()
    assert asyncio.run(joining.second.join("a")).has_access_key(key)


def test_unauthorized_requesters_get_nothing():
    """Neither a front end nor a stranger."""
    joining = JoinScenario()
    joining.first.follow()
    for one in (FRONT_END, make_person("stranger", Permission.VOUCH)):
        host = Host("x", joining.domain, joining.database, joining.wire)
        host.identity = type(host.identity)(operator=one.operator.id, key=one.key)
        assert joining.is_refused(host)


def test_a_removed_host_gets_nothing_from_a_host_that_missed_the_removal():
    """The holders in the register tell."""
    joining = JoinScenario()
    first, second = joining.first, joining.second
    third = Host("c", joining.domain, joining.database, joining.wire)
    joining.domain.set_operators(first.person, second.person, third.person)
    first.follow()
    asyncio.run(second.join("a"))
    asyncio.run(third.join("a"))
    second.domain = Domain(first.person, second.person, third.person)  # it follows no further
    second.domain.version = second.domain.state.version = joining.domain.version
    joining.domain.set_operators(first.person, second.person)
    assert first.follow()
    asyncio.run(second.synchronize("a"))
    assert second.credentials.file.ciphertext == first.credentials.file.ciphertext
    assert not second.follow()  # nor does it take the removed one for a new one
    with pytest.raises(PeerUnavailable):
        asyncio.run(third.make_peer_client("b").fetch_identity_store_if_newer(0, b""))


@pytest.mark.parametrize("what", ["recipient", "generation", "key_id", "nonce"])
def test_a_relay_cannot_change_a_request(what):
    """Above all not to whom the key is sealed."""
    joining = JoinScenario()
    joining.first.follow()
    other = RecipientKey.generate(SEEDED_RANDOMNESS).public_key
    changes = {"recipient": other, "generation": 5, "key_id": b"another", "nonce": bytes(32)}

    def relayed(to, message):
        if to == "back":
            return message
        return authentication.encode(
            replace(authentication.decode_message_to_authentication_service(message), **{what: changes[what]})
        )

    joining.wire.relayed = relayed
    assert joining.is_refused()


def test_a_relay_cannot_change_or_replay_a_response():
    """A link or a database that somebody has taken over gives no host a register of its own."""
    joining = JoinScenario()
    joining.first.follow()
    false = Host("a", joining.domain, Database(), Wire())
    false.start().credentials.create_root_user(ACCOUNT)
    answers: list[bytes] = []

    def changed(decoded):
        return replace(decoded, sealed_store=false.credentials.file.ciphertext)

    def repeated(decoded):
        answers.append(authentication.encode(decoded))
        return authentication.decode_message_from_other_host(answers[0])

    for change in (changed, repeated):

        def relayed(to, message, change=change):
            decoded = authentication.decode_message_from_other_host(message) if to == "back" else None
            return authentication.encode(change(decoded)) if isinstance(decoded, IdentityStoreResponse) else message

        joining.wire.relayed = relayed
        if change is repeated:
            asyncio.run(joining.second.join("a"))
        assert joining.is_refused()


def make_handler(host):
    trusted = [host.key_stores.public_key.ed25519]
    return IdentityStorePeerHandler(
        host.credentials, lambda: host.domain.state, host.identity.operator, host.identity.key, trusted
    )


def test_a_front_end_cannot_ask_for_the_identity_store():
    recipient = RecipientKey.generate(SEEDED_RANDOMNESS).public_key
    unsigned = authentication.IdentityStoreUpdateRequest(
        operator=FRONT_END.operator.id, nonce=bytes(32), recipient=recipient, generation=0, key_id=b""
    )
    content = unsigned.encode_signed_content(b"challenge")
    signature = FRONT_END.key.sign_ed25519(DomainSeparationLabel.NEWEST_REGISTER_REQUEST, content)
    request = replace(unsigned, signature=signature)
    with pytest.raises(NotPermitted, match="not an authentication service"):
        make_handler(JoinScenario().first).respond_with_store(request, b"challenge")


@pytest.mark.parametrize(
    ("named", "error"),
    [(FRONT_END, NotPermitted), (make_person("a", Permission.VOUCH), SignatureError)],
    ids=["in its own name", "in the name of an authentication service"],
)
def test_a_response_that_a_front_end_has_signed_is_refused(named, error):
    joining = JoinScenario()
    joining.first.follow()
    joining.first.identity = OperatorIdentity(operator=named.operator.id, key=FRONT_END.key)
    joining.first.start()
    with pytest.raises(error):
        asyncio.run(joining.second.join("a"))


def test_a_peer_cannot_replace_the_key_of_a_file_without_a_key_id():
    own, other = (
        SealedFile(MemoryDisk(SEEDED_RANDOMNESS), "credentials", DomainSeparationLabel.CREDENTIALS, SEEDED_RANDOMNESS)
        for _ in range(2)
    )
    other.save(b"content")
    with pytest.raises(SealError, match="no key ID"):
        own.replace_with_copy_from_peer(other.ciphertext, other.key)
