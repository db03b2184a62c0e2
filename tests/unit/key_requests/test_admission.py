"""Request quotas."""

import asyncio
import json

from keystead.core.operations.table import REQUEST_QUOTAS
from keystead.core.protocols.authentication import AuthenticatedRequest
from keystead.errors import ServiceError
from keystead.identifiers import AccountId, Region
from tests.unit.services.frontend.fakes import (
    ACCOUNT,
    CONTENT_TYPE,
    KEY,
    PROOF,
    REGION,
    ClientResponse,
    FrontEnd,
    make_proof,
)

BODY = json.dumps({"KeyId": KEY}).encode()


def make_front_end(**rates: float) -> FrontEnd:
    """Return a front end with some rates."""
    return FrontEnd(rates={**REQUEST_QUOTAS, **rates})


async def describe(at: FrontEnd) -> ClientResponse:
    """Ask for a key's description."""
    return await at.call("DescribeKey", BODY)


def is_throttled(answer: ClientResponse) -> bool:
    """Whether an answer is the service's own to one request too many."""
    if answer.status == 200:
        return False
    assert answer.status == 400
    error = json.loads(answer.body)
    assert error["__type"] == "ThrottlingException"
    assert error["message"].startswith(
        "You have exceeded the rate at which you may call KMS. Reduce the frequency of your calls. The request quota "
    )
    return True


def test_a_request_over_the_quota_is_throttled_and_reaches_no_module() -> None:
    """Within a second as many pass as the rate says; the next is refused, until time has passed."""

    async def script() -> None:
        at = make_front_end(DescribeKey=2.0)
        await at.store_key()
        assert [is_throttled(await describe(at)) for _ in range(4)] == [False, False, True, True]
        assert len(at.modules.asked) == 2
        at.clock.time += 500
        assert [is_throttled(await describe(at)) for _ in range(2)] == [False, True]

    asyncio.run(script())


def test_a_request_without_a_key_comes_with_the_default_key() -> None:
    """The proof names it, so the module finds the same one."""

    async def script() -> None:
        at = make_front_end()
        await at.store_key()
        at.authentication.authenticated = AuthenticatedRequest(make_proof(default_key=KEY), b"voucher", ACCOUNT, REGION)
        headers = {"X-Amz-Target": "Keystead.Encrypt", "Content-Type": CONTENT_TYPE}
        assert (await at.call("", b'{"Plaintext": "eA=="}', headers=headers)).status == 200
        ((item,), stored) = at.modules.asked, await at.repository.get_record(KEY)
        assert stored is not None
        assert [record.head for record in item.keys] == [stored.head]

    asyncio.run(script())


def test_quotas_are_independent() -> None:
    """Exceeding one quota does not affect the others."""

    async def script() -> None:
        at = make_front_end(DescribeKey=1.0)
        await at.store_key()
        assert [is_throttled(await describe(at)) for _ in range(2)] == [False, True]
        assert not is_throttled(await at.call("ListResourceTags", BODY))

    asyncio.run(script())


def test_accounts_and_regions_have_separate_quotas() -> None:
    """Nobody is throttled for what another account, or his own in another region, asked."""

    async def script() -> None:
        at = make_front_end(ListKeys=1.0)
        for account, region in ((ACCOUNT, "eu-central-1"), (ACCOUNT, "eu-west-1"), ("999999999999", "eu-central-1")):
            at.authentication.authenticated = AuthenticatedRequest(
                PROOF, b"voucher", AccountId(account), Region(region)
            )
            assert [is_throttled(await at.call("ListKeys")) for _ in range(2)] == [False, True]

    asyncio.run(script())


def test_a_malformed_request_does_not_count_against_a_quota() -> None:
    """A malformed body is refused, and does not count against the quota."""

    async def script() -> None:
        at = make_front_end(DescribeKey=1.0)
        await at.store_key()
        for _ in range(3):
            assert json.loads((await at.call("DescribeKey", b"{")).body)["__type"] == "SerializationException"
        assert not is_throttled(await describe(at))

    asyncio.run(script())


def test_an_unauthenticated_request_does_not_count_against_a_quota() -> None:
    """Unauthenticated requests do not count against an account's quota."""

    async def script() -> None:
        at = make_front_end(DescribeKey=1.0)
        await at.store_key()
        at.authentication.error = ServiceError("InvalidSignatureException")
        assert (await describe(at)).status == 400
        at.authentication.error = None
        assert not is_throttled(await describe(at))

    asyncio.run(script())


def test_a_running_front_end_takes_a_smaller_share_of_the_quota() -> None:
    async def script() -> None:
        at = make_front_end(DescribeKey=6.0)
        await at.store_key()
        at.admission.set_rates({"DescribeKey": 2.0})
        assert [is_throttled(await describe(at)) for _ in range(3)] == [False, False, True]

    asyncio.run(script())
