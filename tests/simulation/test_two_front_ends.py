"""Two front ends, each with a module and an authentication service on its host.

A change takes effect immediately at the front end that acknowledged it, and everywhere within a second. If a host
vanishes, the other one serves without it.
"""

import asyncio
import json
from collections.abc import Awaitable, Callable
from math import inf
from typing import Any

import pytest

from keystead.identifiers import AccountId, root_arn
from keystead.transport.modules.module_pool import WORK_ITEM_TIMEOUT_SECONDS
from tests.simulation.client import Signer
from tests.simulation.faults import DIRECTIONS
from tests.simulation.front_door import FrontDoor
from tests.simulation.installation import ACCOUNT, HOSTS, OTHER_ACCOUNT, Installation
from tests.simulators.loop import simulate
from tests.simulators.workload import ClientRequest

PROPAGATION_SECONDS = 1.0
REQUEST_INTERVAL_SECONDS = 0.02
"""Seconds between two requests at the other front end: so close that its cache is never cold."""
CACHE_PHASE_COUNT = 12
"""Changes, each at another moment in the life of what the other front end keeps."""
PLAINTEXT = b"pay 100 to Alice"


def make_full_access_policy(*accounts: str) -> str:
    """Return a key policy that gives these accounts full access."""
    statement = {"Effect": "Allow", "Principal": {"AWS": accounts}, "Action": "kms:*", "Resource": "*"}
    return json.dumps({"Version": "2012-10-17", "Statement": statement})


class TwoFrontEnds:
    """Two front ends of one installation, and a key that both have cached."""

    def __init__(self, at: Installation, first: FrontDoor, other: FrontDoor) -> None:
        self._at = at
        self.first = first
        self.other = other
        self.key = ""
        self.grant = ""

    async def send(
        self, door: FrontDoor, operation: str, account: AccountId = ACCOUNT, /, **members: Any
    ) -> dict[str, Any]:
        """Return what an account's root user is answered by a front end."""
        signer = Signer(self._at.credentials[account], "us-east-1")
        request = signer.make_signed_request(ClientRequest(operation, members), self._at.clocks["clients"].now())
        return (await door.send(request))[2]

    async def prepare(self) -> None:
        """Create the key, an alias and a grant, once the front ends have sessions."""
        await asyncio.sleep(PROPAGATION_SECONDS)
        made = await self.send(self.first, "CreateKey")
        self.key = made["KeyMetadata"]["Arn"]
        await self.send(self.first, "CreateAlias", AliasName="alias/app", TargetKeyId=self.key)
        to_other = {"GranteePrincipal": root_arn(OTHER_ACCOUNT), "Operations": ["Encrypt"]}
        self.grant = (await self.send(self.first, "CreateGrant", KeyId=self.key, **to_other))["GrantId"]

    async def use(self, door: FrontDoor, account: AccountId = ACCOUNT, name: str = "") -> str:
        """Encrypt, and return the error or the key that was used."""
        answer = await self.send(door, "Encrypt", account, KeyId=name or self.key, Plaintext=PLAINTEXT)
        return str(answer.get("__type") or answer["KeyId"])


Change = tuple[str, Callable[[TwoFrontEnds], dict[str, Any]], dict[str, Any], str]
CHANGES: dict[str, Change] = {
    # sentence: operation, its members, how the key is used, and what the use ends with from then on
    "a key is disabled": ("DisableKey", lambda on: {"KeyId": on.key}, {}, "DisabledException"),
    "a key is to be deleted": (
        "ScheduleKeyDeletion",
        lambda on: {"KeyId": on.key, "PendingWindowInDays": 7},
        {},
        "KMSInvalidStateException",
    ),
    "a policy gives a key to somebody else": (
        "PutKeyPolicy",
        lambda on: {
            "KeyId": on.key,
            "Policy": make_full_access_policy(OTHER_ACCOUNT),
            "BypassPolicyLockoutSafetyCheck": True,
        },
        {},
        "AccessDeniedException",
    ),
    "a grant is revoked": (
        "RevokeGrant",
        lambda on: {"KeyId": on.key, "GrantId": on.grant},
        {"account": OTHER_ACCOUNT},
        "AccessDeniedException",
    ),
    "an alias is deleted": (
        "DeleteAlias",
        lambda _: {"AliasName": "alias/app"},
        {"name": "alias/app"},
        "NotFoundException",
    ),
}


class ContinuousUse:
    """Uses the key at the other front end, or at another door, all the time, so that its cache stays warm."""

    def __init__(self, on: TwoFrontEnds, door: FrontDoor | None = None, **use: Any) -> None:
        self._on = on
        self._door = door or on.other
        self._use = use
        self._seen: list[tuple[float, str]] = []
        self._task = asyncio.create_task(self._send_requests())

    def get_outcomes_between(self, start: float, end: float) -> set[str]:
        """Return the outcomes of all requests between two times."""
        return {outcome for asked, outcome in self._seen if start < asked < end}

    def stop_and_list_outcomes(self) -> list[str]:
        """Stop, and return all outcomes in order."""
        self._task.cancel()
        return [outcome for _, outcome in self._seen]

    async def _send_requests(self) -> None:
        while True:
            self._seen.append((asyncio.get_running_loop().time(), await self._on.use(self._door, **self._use)))
            await asyncio.sleep(REQUEST_INTERVAL_SECONDS)


def run_with_two_front_ends(seed: int, scenario: Callable[[Installation, TwoFrontEnds], Awaitable[None]]) -> None:
    """Run a scenario with two front ends."""

    async def played() -> None:
        at = Installation(seed)
        kept.append(at)
        await at.set_up()
        on = TwoFrontEnds(at, at.front_door, await at.start_second_front_end())
        await on.prepare()
        await scenario(at, on)
        at.end()

    kept: list[Installation] = []
    simulate(played, seed, 200.0)


@pytest.mark.parametrize(("operation", "members", "use", "ending"), CHANGES.values(), ids=CHANGES)
def test_a_change_is_effective_everywhere_within_a_second(
    operation: str, members: Callable[[TwoFrontEnds], dict[str, Any]], use: dict[str, Any], ending: str
) -> None:
    """Immediately at the first front end; at the other, no request succeeds after the first refusal."""

    async def scenario(at: Installation, on: TwoFrontEnds) -> None:
        asking = ContinuousUse(on, **use)
        await asyncio.sleep(PROPAGATION_SECONDS)
        assert await on.use(on.first, **use) == on.key
        response = await on.send(on.first, operation, **members(on))
        assert "__type" not in response, response
        acknowledged = at.loop.time()
        assert await on.use(on.first, **use) == ending
        await asyncio.sleep(2 * PROPAGATION_SECONDS)
        assert asking.get_outcomes_between(acknowledged + PROPAGATION_SECONDS, inf) == {ending}
        outcomes = asking.stop_and_list_outcomes()
        assert outcomes[0] == on.key
        assert outcomes == sorted(outcomes, key=ending.__eq__)

    run_with_two_front_ends(7, scenario)


def test_a_change_just_after_the_key_was_cached_takes_effect_within_a_second() -> None:
    """The other front end keeps the record longest then."""

    async def scenario(at: Installation, on: TwoFrontEnds) -> None:
        asking = ContinuousUse(on)
        for _ in range(CACHE_PHASE_COUNT):
            await on.send(on.first, "DisableKey", KeyId=on.key)
            acknowledged = at.loop.time()
            await asyncio.sleep(PROPAGATION_SECONDS + 5 * REQUEST_INTERVAL_SECONDS)
            assert asking.get_outcomes_between(acknowledged + PROPAGATION_SECONDS, inf) == {"DisabledException"}
            await on.send(on.first, "EnableKey", KeyId=on.key)
            await asyncio.sleep(PROPAGATION_SECONDS + REQUEST_INTERVAL_SECONDS)
        assert on.key in asking.stop_and_list_outcomes()

    run_with_two_front_ends(9, scenario)


def test_a_change_takes_effect_within_a_second_on_a_host_that_is_cut_off() -> None:
    """The modules there are not shown the new record, but the front end reads it."""

    async def scenario(at: Installation, on: TwoFrontEnds) -> None:
        for direction in DIRECTIONS:
            at.network.partition(*direction)
        asking = ContinuousUse(on)
        await asyncio.sleep(PROPAGATION_SECONDS)
        await on.send(on.first, "DisableKey", KeyId=on.key)
        acknowledged = at.loop.time()
        await asyncio.sleep(2 * PROPAGATION_SECONDS)
        assert asking.get_outcomes_between(acknowledged + PROPAGATION_SECONDS, inf) == {"DisabledException"}
        assert on.key in asking.stop_and_list_outcomes()

    run_with_two_front_ends(10, scenario)


@pytest.mark.parametrize("lost", HOSTS)
def test_no_request_fails_when_the_other_host_vanishes(lost: str) -> None:
    """Nor later, when it is back."""

    async def scenario(at: Installation, on: TwoFrontEnds) -> None:
        asking = ContinuousUse(on, on.other if lost == "host-1" else on.first)
        await asyncio.sleep(PROPAGATION_SECONDS)
        for direction in DIRECTIONS:
            at.network.partition(*direction)
        at.kill_host(lost)
        await asyncio.sleep(5 * PROPAGATION_SECONDS)
        for direction in DIRECTIONS:
            at.network.end_partition(*direction)
        for name in HOSTS[lost]:
            await at.start(name)
        await asyncio.sleep(5 * PROPAGATION_SECONDS)
        assert set(asking.stop_and_list_outcomes()) == {on.key}

    run_with_two_front_ends(11, scenario)


def test_every_module_accepts_the_proofs_of_every_authentication_service() -> None:
    """Requests of one caller with one key are authenticated and executed here and there, and none fails."""

    async def scenario(at: Installation, on: TwoFrontEnds) -> None:
        asking = ContinuousUse(on, on.first)
        for ended in ("authentication", "module-1", "authentication-2", "module-2"):
            at.roles[ended].process.kill()
            await asyncio.sleep(WORK_ITEM_TIMEOUT_SECONDS + PROPAGATION_SECONDS)
            await at.start(ended)
            await asyncio.sleep(PROPAGATION_SECONDS)
        assert set(asking.stop_and_list_outcomes()) == {on.key}

    run_with_two_front_ends(12, scenario)


def test_a_grant_token_makes_a_grant_effective_immediately() -> None:
    """Without the token it takes up to a second, as for every change."""

    async def scenario(_at: Installation, on: TwoFrontEnds) -> None:
        await on.send(on.first, "RevokeGrant", KeyId=on.key, GrantId=on.grant)
        await asyncio.sleep(2 * PROPAGATION_SECONDS)
        assert await on.use(on.other, OTHER_ACCOUNT) == "AccessDeniedException"
        to_other = {"GranteePrincipal": root_arn(OTHER_ACCOUNT), "Operations": ["Encrypt"]}
        made = await on.send(on.first, "CreateGrant", KeyId=on.key, **to_other)
        token = {"GrantTokens": [made["GrantToken"]]}
        answer = await on.send(on.other, "Encrypt", OTHER_ACCOUNT, KeyId=on.key, Plaintext=PLAINTEXT, **token)
        assert answer.get("KeyId") == on.key

    run_with_two_front_ends(8, scenario)
