"""The thread that signs proofs does no work in proportion to the identity store, and knows new credentials at once."""

import asyncio
import json
import sys
import threading
from types import SimpleNamespace
from urllib.parse import quote

from botocore.credentials import Credentials

from keystead.core.domain.state import Permission
from keystead.core.identities.principals import Identity, LongTermKey
from keystead.core.identities.trust import prepare_trust_policy
from keystead.core.protocols import authentication
from keystead.primitives.labels import DomainSeparationLabel
from keystead.services.authentication.authenticator import AUTHENTIC_VERDICT, Authenticator
from keystead.services.authentication.changes import lock_for_change
from keystead.services.authentication.credentials import CredentialStore, IdentityStoreCache
from keystead.services.authentication.identity_requests import IdentityRequestHandler
from keystead.services.authentication.server import ClientConnection
from tests.simulators.identity_trail import make_memory_trail
from tests.simulators.parties import make_person
from tests.simulators.simulated_host import DEFAULT_TIME_MS, MemoryDisk, SeededRandomness
from tests.unit.services.authentication.authenticators import ACCOUNT, REGION, make_proof_keys, make_signed_request
from tests.unit.services.authentication.identity_service import make_signed_identity_request

RANDOMNESS = SeededRandomness(1, "signing thread")
IAM = f"arn:aws:iam::{ACCOUNT}:"
TRUST = json.dumps({"Statement": {"Effect": "Allow", "Principal": {"AWS": f"{IAM}user/user0"}, "Action": "sts:*"}})


class WatchedDisk(MemoryDisk):
    """Notes which threads read it."""

    def __init__(self):
        super().__init__(RANDOMNESS)
        self.readers = set()

    def read(self, name):
        self.readers.add(threading.current_thread())
        return super().read(name)

    def read_stamp(self):
        return super().read("credentials.sealed")[:40]


class Service:
    """A service that loads its store on worker threads, and a command on the same disk."""

    def __init__(self, users):
        self.disk = WatchedDisk()
        self.command = CredentialStore(self.disk, RANDOMNESS)
        self.root = self.command.create_root_user(ACCOUNT)
        keys = [LongTermKey(f"AKIA{number:016}", b"secret") for number in range(users)]
        identities = [Identity(f"{IAM}user/user{n}", f"AIDA{n:A>17}", keys=(key,)) for n, key in enumerate(keys)]
        self.command.replace_identities((*self.command.identities, *identities))
        role = Identity(
            f"{IAM}role/app", "AROAAPP", trust=prepare_trust_policy(TRUST, self.command.identity_index.names)
        )
        self.command.replace_identities((*self.command.identities, role))
        self.user = keys[0].id, "secret"
        cache = IdentityStoreCache()
        self.credentials = CredentialStore(self.disk, RANDOMNESS, cache, self.disk.read_stamp)
        self.authenticator = Authenticator(self.credentials, frozenset({REGION}), RANDOMNESS)
        self.requests = IdentityRequestHandler(
            self.credentials,
            self.authenticator.signature_verifier,
            frozenset({REGION}),
            lambda witness: lock_for_change(self.disk, RANDOMNESS, "", witness, cache),
            make_memory_trail(),
            RANDOMNESS,
            lambda *_: None,
        )


def count_executed_lines(service):
    """Return how many lines of Keystead this thread executes for a few requests."""
    lines = 0

    def trace(frame, _event, _argument):
        nonlocal lines
        lines += "/keystead/" in frame.f_code.co_filename
        return trace

    async def send_requests():
        for kind, body, key in (
            ("iam", "Action=CreateUser&UserName=ada", service.root),
            ("iam", "Action=GetRole&RoleName=app", service.root),
            ("iam", "Action=ListRoles", service.root),
            ("sts", f"Action=AssumeRole&RoleArn={quote(IAM)}role/app&RoleSessionName=job", service.user),
        ):
            assert (
                await service.requests.handle(make_signed_identity_request(kind, body, key), DEFAULT_TIME_MS)
            ).status == 200
        assert service.credentials.find("AKIAUNKNOWN", None) is None

    service.disk.readers.clear()
    previous = sys.gettrace()
    sys.settrace(trace)
    try:
        asyncio.run(send_requests())
    finally:
        sys.settrace(previous)
    assert threading.current_thread() not in service.disk.readers
    return lines


def test_the_signing_thread_does_the_same_work_for_a_large_store():
    _warm_up, small, large = (count_executed_lines(Service(users)) for users in (1, 1, 500))
    assert large - small < 250


def count_lines_of_changes(service):
    """Return how many lines of Keystead the worker threads execute for changes of users and roles."""
    lines = []

    def trace(frame, _event, _argument):
        lines.append("/keystead/" in frame.f_code.co_filename)
        return trace

    async def send_requests():
        for body in (
            "Action=CreateUser&UserName=ada",
            "Action=CreateAccessKey&UserName=user1",
            "Action=UpdateUser&UserName=user1&NewUserName=grace",
            "Action=UpdateAccessKey&UserName=user0&AccessKeyId=AKIA0000000000000000&Status=Inactive",
            f"Action=CreateRole&RoleName=job&AssumeRolePolicyDocument={quote(TRUST)}",
            "Action=DeleteRole&RoleName=app",
            "Action=DeleteUser&UserName=ada",
        ):
            assert (
                await service.requests.handle(make_signed_identity_request("iam", body, service.root), DEFAULT_TIME_MS)
            ).status == 200

    previous = threading.gettrace()
    threading.settrace(trace)
    try:
        asyncio.run(send_requests())
    finally:
        threading.settrace(previous)
    return sum(lines)


def test_a_change_runs_no_python_code_for_unchanged_users():
    _warm_up, small, large = (count_lines_of_changes(Service(users)) for users in (3, 3, 500))
    assert small > 0
    assert large - small < 250


def test_a_batch_with_a_new_access_key_waits_for_the_store_and_keeps_its_turn():
    service, front_end = Service(1), make_person("front end", Permission.SERVE)
    old, now = make_signed_request(Credentials(*service.root))
    new, _ = make_signed_request(Credentials(*service.command.create_root_user(ACCOUNT)))
    state = SimpleNamespace(find_operator=lambda _id: front_end.operator)
    vouching = SimpleNamespace(get_mac_keys_by_region=make_proof_keys, get_session_tokens=tuple)
    parts = [service.authenticator, None, vouching, lambda: state, None, SimpleNamespace(now=lambda: now), RANDOMNESS]
    connection = ClientConnection(*parts)

    async def send_batches():
        responses = asyncio.Queue()
        connection.on_channel_open(SimpleNamespace(send=responses.put_nowait))
        challenge = authentication.decode_message_to_front_end(await responses.get())
        signature = front_end.key.sign_ed25519(DomainSeparationLabel.AUTHENTICATION_CHALLENGE, challenge.nonce)
        connection.on_channel_message(
            authentication.encode(authentication.ChallengeResponse(front_end.operator.id, signature))
        )
        for number, request in enumerate((old, new, old)):
            connection.on_channel_message(authentication.encode(authentication.AuthenticationBatch(number, (request,))))
        assert responses.qsize() == 1
        return [authentication.decode_message_to_front_end(await responses.get()).number for _ in range(3)]

    assert asyncio.run(send_batches()) == [0, 1, 2]
    assert service.authenticator.verdict_counts == {AUTHENTIC_VERDICT: 3}
