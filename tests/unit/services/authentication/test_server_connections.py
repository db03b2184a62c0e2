"""A connection serves only a service of the domain that has signed the challenge, and only authentic requests."""

import asyncio
from types import SimpleNamespace

import pytest
from botocore.auth import S3SigV4Auth, SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials

from keystead.core.domain.state import Permission
from keystead.core.protocols import authentication
from keystead.primitives.labels import DomainSeparationLabel
from keystead.services.authentication.authenticator import Authenticator
from keystead.services.authentication.credentials import CredentialStore
from keystead.services.authentication.server import ClientConnection
from tests.simulators.parties import make_person
from tests.simulators.simulated_host import SeededRandomness, SettableClock
from tests.unit.services.authentication.asymmetric_requests import make_signed_request
from tests.unit.services.authentication.storage_authentication import OWNER, PROOF_KEYS, REGION, Service

FRONT_END = make_person("front-end", Permission.SERVE, Permission.KMIP)
GOVERNOR = make_person("ada")


class Client:
    """The client's end of a connection, after it has received the challenge."""

    def __init__(self):
        self.service = Service()
        self.clock = SettableClock()
        self.received = []
        self.is_open = True
        self.has_reacted = asyncio.Event()
        self.operators = {person.operator.id: person.operator for person in (FRONT_END, GOVERNOR)}
        randomness = SeededRandomness(1, "connection")
        self.connection = ClientConnection(
            Authenticator(self.service.credentials, frozenset({REGION}), randomness),
            self.service.authorizer,
            SimpleNamespace(get_mac_keys_by_region=lambda: PROOF_KEYS, get_session_tokens=lambda: (b"token",)),
            lambda: SimpleNamespace(find_operator=self.operators.get),
            None,
            self.clock,
            randomness,
        )
        self.connection.on_channel_open(self)
        self.challenge = authentication.decode_message_to_identity_service(self.received.pop()).nonce
        self.has_reacted.clear()

    def send(self, message):
        self.received.append(message)
        self.has_reacted.set()

    def close(self):
        self.is_open = False
        self.has_reacted.set()

    def submit(self, message):
        self.connection.on_channel_message(authentication.encode(message))

    def log_in(self, person=FRONT_END, challenge=None):
        signature = person.key.sign_ed25519(DomainSeparationLabel.AUTHENTICATION_CHALLENGE, challenge or self.challenge)
        self.submit(authentication.ChallengeResponse(person.operator.id, signature))
        return self

    def submit_with_wrong_secret(self):
        guessed = Credentials(self.service.callers[OWNER].access_key, "guessed")
        request, self.clock.time = make_signed_request(guessed, SigV4Auth, REGION)
        self.submit(authentication.AuthenticationBatch(1, (request,)))


@pytest.fixture
def delayed_client(monkeypatch):
    """A client whose batches all wait for a newer identity store."""
    client = Client().log_in()
    always = property(lambda _store: True, lambda _store, _value: None)
    monkeypatch.setattr(CredentialStore, "has_missed_change", always, raising=False)
    return client


def test_the_response_to_another_challenge_is_refused():
    assert not Client().log_in(challenge=bytes(32)).is_open


def test_an_operator_that_is_no_service_cannot_log_in():
    assert not Client().log_in(GOVERNOR).is_open


def test_a_client_logs_in_only_once():
    client = Client().log_in()
    assert client.is_open
    assert not client.log_in().is_open


def test_a_request_with_a_wrong_secret_gets_no_proof():
    client = Client().log_in()
    client.submit_with_wrong_secret()
    assert b"InvalidSignatureException" in client.received[0]


def test_an_outdated_service_judges_no_request_and_sends_its_client_elsewhere():
    client = Client().log_in()
    client.service.credentials.is_lagging = True
    client.submit_with_wrong_secret()
    results = authentication.decode_message_to_front_end(client.received[0])
    assert (results.vouchers, results.verdicts[0].code) == ((b"",), "DependencyTimeoutException")


def test_an_s3_request_with_a_wrong_secret_gets_no_proof():
    client = Client().log_in()
    guessed = Credentials(client.service.callers[OWNER].access_key, "guessed")
    request = AWSRequest(method="GET", url="http://localhost/", headers={"Host": "localhost"})
    S3SigV4Auth(guessed, "s3", REGION).add_auth(request)
    headers = {name.lower(): value for name, value in request.headers.items()}
    client.clock.time = client.service.now
    forwarded = authentication.StorageRequest(
        method="GET", path=b"/", query=b"", headers=headers, domain="localhost", source="192.0.2.1", secure=True
    )
    client.submit(authentication.S3RequestBatch(1, (forwarded,)))
    assert b"SignatureDoesNotMatch" in client.received[0]


def test_a_delayed_batch_is_not_served_after_the_front_end_lost_its_permission(delayed_client):
    async def scenario():
        delayed_client.submit(authentication.AuthenticationBatch(1, ()))
        delayed_client.operators[FRONT_END.operator.id] = make_person("front-end", Permission.IDENTIFY).operator
        await delayed_client.has_reacted.wait()

    asyncio.run(scenario())
    assert not delayed_client.is_open
    assert delayed_client.received == []


@pytest.mark.parametrize(
    "message", [authentication.AuthenticationBatch(1, ()), authentication.ClientCertificatesRequest()]
)
def test_pending_requests_are_limited(delayed_client, message, monkeypatch):
    monkeypatch.setattr("keystead.services.authentication.server._MAX_PENDING_REQUESTS", 2)

    async def scenario():
        for _ in range(3):
            assert delayed_client.is_open
            delayed_client.submit(message)
        assert not delayed_client.is_open

    asyncio.run(scenario())


def test_a_certificate_gets_no_proof_for_other_operations():
    client = Client().log_in()
    request = authentication.KmipRequest(bytes(32), REGION, "TrentService.Decrypt", bytes(32), "192.0.2.7")
    client.submit(authentication.KmipRequestBatch(1, (request,)))
    assert b"UnknownOperationException" in client.received[0]
