"""The identity service with its client, on connections to authentication services in memory."""

import asyncio
from types import SimpleNamespace
from typing import Any

import pytest

from keystead.core.domain.state import Permission
from keystead.core.failures import FailureCode
from keystead.core.protocols.authentication import (
    IdentityResponse,
)
from keystead.core.request_ids import RequestIdGenerator
from keystead.services.authentication.server import ClientConnection
from keystead.services.identity.application import RESPONSES_TO_INVALID_HTTP, FrontEndAddress, IdentityApplication
from keystead.transport.clients.identity_client import IdentityClient
from keystead.transport.http.parsing import Rejection
from keystead.transport.modules.session_keeper import OperatorIdentity
from tests.simulators.front_end import call_application, make_http_request
from tests.simulators.parties import make_person
from tests.simulators.simulated_host import SeededRandomness, SettableClock
from tests.unit.services.authentication.joined_services import Wire

FORM = {"Host": "localhost", "Content-Type": "application/x-www-form-urlencoded; charset=utf-8"}
BODY = b"Action=GetCallerIdentity&Version=2011-06-15"
ID = "01010101-0101-0101-0101-010101010101"
RANDOMNESS = SeededRandomness(2, "identity service")


def format_refusal(code):
    return f"<KeysteadReason>{code}</KeysteadReason>"


class FakeRequestHandler:
    """What answers at an authentication service. It may never answer."""

    def __init__(self, name):
        self.name = name.encode()
        self.asked: list[Any] = []
        self.is_silent = False
        self.error = ""

    async def handle(self, request, _now):
        """Answer with the name of the service."""
        self.asked.append(request)
        if self.is_silent:
            await asyncio.Event().wait()
        if self.error:
            return IdentityResponse(request.number, 503, bytes(16), self.error.encode())
        return IdentityResponse(request.number, 200, b"\1" * 16, self.name)


class World:
    """An identity service, and the authentication services of two hosts."""

    def __init__(self, *permissions, names=()):
        self.wire = Wire()
        one = make_person("identity", *(permissions or [Permission.IDENTIFY]))
        self.operators = {one.operator.id: one.operator}
        state: Any = SimpleNamespace(find_operator=self.operators.get)
        self.services = {name: FakeRequestHandler(name) for name in ("near", "far")}
        for name, answering in self.services.items():
            self.wire.services[name] = lambda answering=answering: ClientConnection(
                *[None] * 3, lambda: state, None, SettableClock(), RANDOMNESS, answering
            )
        self.client = IdentityClient(
            self.wire, OperatorIdentity(operator=one.operator.id, key=one.key), "near", ["far"]
        )
        self.is_listed = True
        self.application = IdentityApplication(
            self.client, lambda: self.is_listed, SettableClock(), RequestIdGenerator(RANDOMNESS), names
        )

    async def send_request(self, body=BODY, headers=FORM, **given):
        """Return the response to a client."""
        return await call_application(self.application, make_http_request(headers, body, **given))


def test_requests_and_responses_are_forwarded_unchanged():
    async def script():
        world = World()
        answers = await asyncio.gather(world.send_request(), world.send_request(b"Action=B"))
        assert [(one.status, one.body) for one in answers] == [(200, b"near")] * 2
        assert answers[0].headers == {"Content-Type": "text/xml", "Cache-Control": "no-store", "x-amzn-RequestId": ID}
        asked = world.services["near"].asked
        assert [one.body for one in asked] == [BODY, b"Action=B"]
        assert (asked[0].signed.names, asked[0].signed.source) == (b"host;content-type", "192.0.2.7")
        assert world.application.outcomes == {"success": 2}

    asyncio.run(script())


def test_a_form_is_also_accepted_at_the_path_that_vault_uses():
    assert asyncio.run(World().send_request(path="//")).body == b"near"


@pytest.mark.parametrize("given", [{"method": "PUT"}, {"path": "/sts"}, {"headers": {"Host": "a"}}])
def test_only_form_encoded_requests_are_forwarded(given):
    async def script():
        world = World()
        answer = await world.send_request(**given)
        assert answer.status == 400
        assert b"<Code>InvalidAction</Code>" in answer.body
        assert world.services["near"].asked == []

    asyncio.run(script())


def test_a_signed_request_with_its_parameters_in_the_url_must_be_a_get():
    def send(method, query):
        headers = {"Host": "localhost", "Authorization": "AWS4-HMAC-SHA256"}
        return asyncio.run(World().send_request(b"", headers, method=method, path=f"/?{query}")).body

    assert send("GET", "Action=AssumeRole") == b"near"
    assert b"Presigned requests are not supported" in send("GET", "Action=GetCallerIdentity&X-Amz-Signature=0")
    assert b"in the URL of a GET" in send("POST", "Action=AssumeRole")
    assert send("POST", "Action=AssumeRoleWithWebIdentity") == b"near"


def test_another_host_answers_when_this_one_cannot():
    """The next request finds the service of this host again."""

    async def script():
        world = World()
        near = world.wire.services.pop("near")
        assert (await world.send_request()).body == b"far"
        world.wire.services.clear()
        world.client.close()
        answer = await world.send_request()
        assert answer.status == 503
        assert b"<Code>ServiceUnavailable</Code>" in answer.body
        world.wire.services["next"] = near
        world.client.set_addresses("next")
        assert (await world.send_request()).body == b"near"

    asyncio.run(script())


@pytest.mark.parametrize("code", [FailureCode.TRAIL_UNWRITABLE, FailureCode.USERS_OUTDATED, FailureCode.CUT_OFF])
def test_only_a_fault_of_one_host_passes_a_refused_request_to_the_next_service(code):
    message = format_refusal(code)

    async def script():
        world = World()
        world.services["near"].error = "The database does not answer."
        assert (await world.send_request()).status == 503
        world.services["near"].error = message
        assert (await world.send_request()).body == b"far"
        world.services["far"].error = message
        assert (await world.send_request()).body == message.encode()

    asyncio.run(script())


@pytest.mark.parametrize(("reaches_peer", "status"), [(True, 200), (False, 503)])
def test_a_host_without_the_primary_is_ready_only_through_a_peer_that_has_it(reaches_peer, status):
    async def script():
        world = World()
        world.services["near"].error = format_refusal(FailureCode.CUT_OFF)
        if not reaches_peer:
            del world.wire.services["far"]
        assert (await world.send_request(method="GET", path="/readyz")).status == status
        assert world.application.is_cut_off != reaches_peer

    asyncio.run(script())


def test_a_request_that_may_have_been_executed_is_not_retried():
    """A service that ends may have made an access key before."""

    async def script():
        world = World()
        world.services["near"].is_silent = True
        asking = asyncio.ensure_future(world.send_request())
        while not world.services["near"].asked:  # noqa: ASYNC110 - it has several steps to go
            await asyncio.sleep(0)
        world.client.close()
        assert (await asking).status == 503
        assert world.services["far"].asked == []

    asyncio.run(script())


def test_the_health_check_reports_what_is_missing():
    async def script():
        world = World()
        answer = await world.send_request(method="GET", path="/readyz")
        assert (answer.status, answer.body) == (200, b'{"authentication":true,"listed":true}')
        assert (await world.send_request(method="GET", path="/livez")).status == 200
        stranger = World(Permission.SERVE)
        stranger.is_listed = False
        answer = await stranger.send_request(method="GET", path="/healthz")
        assert (answer.status, answer.body) == (503, b'{"authentication":false,"listed":false}')
        assert (await stranger.send_request(method="GET", path="/livez")).status == 200

    asyncio.run(script())


def test_malformed_http_gets_an_xml_error():
    """Clients could not read JSON here."""
    assert RESPONSES_TO_INVALID_HTTP.keys() == set(Rejection)
    assert b"<Type>Receiver</Type><Code>ServiceUnavailable</Code>" in RESPONSES_TO_INVALID_HTTP[Rejection.TOO_BUSY]
    assert b"<Type>Sender</Type><Code>RequestTimeout</Code>" in RESPONSES_TO_INVALID_HTTP[Rejection.TOO_SLOW]


@pytest.mark.parametrize(
    ("host", "is_signed", "status"),
    [
        ("keys.example:7690", True, 200),
        ("KEYS.example:7690", True, 200),
        ("login.example", True, 200),
        ("keys.example:7600", True, 403),
        ("keys.example", True, 403),
        ("keys.example:7600", False, 200),
    ],
)
def test_a_request_signed_for_another_host_is_not_passed_on(host, is_signed, status):
    """A front end may have the same host name, with another port."""

    async def script():
        world = World(names=["keys.example:7690", "login.example:443"])
        signature = {"Authorization": "AWS4-HMAC-SHA256 ..."} if is_signed else {}
        assert (await world.send_request(headers=FORM | signature | {"Host": host})).status == status
        assert len(world.services["near"].asked) == (status == 200)

    asyncio.run(script())


@pytest.mark.parametrize(
    ("port", "host", "status"),
    [
        (7600, "keys.example:7600", 403),
        (7600, "192.0.2.1:7600", 403),
        (7600, "keys.example:7690", 200),
        (7600, "keys.example", 403),
        (7600, "login.example", 200),
        (7600, "localhost", 200),
        (443, "Keys.example", 403),
        (443, "keys.example:443", 403),
        (443, "login.example", 200),
        (443, "keys.example:7690", 200),
    ],
)
def test_without_names_a_request_signed_for_the_front_end_is_not_passed_on(port, host, status):
    world = World()
    world.application.front_end = FrontEndAddress(frozenset({port}), ("keys.example", "localhost", "192.0.2.1"))
    headers = FORM | {"Authorization": "AWS4-HMAC-SHA256 ...", "Host": host}
    assert asyncio.run(world.send_request(headers=headers)).status == status


@pytest.mark.parametrize(
    ("own_names", "refused"),
    [(("login.example",), [b"keys.example"]), (("keys.example", "login.example"), []), ((), [])],
)
def test_a_name_that_may_be_that_of_its_own_load_balancer_is_accepted(own_names, refused):
    address = FrontEndAddress(frozenset({7600}), ("keys.example", "login.example"), own_names)
    assert list(filter(address.is_host, (b"keys.example", b"login.example"))) == refused
