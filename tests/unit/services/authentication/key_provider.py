"""An identity provider whose keys the authentication service fetches."""

import asyncio
import json
from collections.abc import Awaitable, Callable

from msgspec.structs import replace

from keystead.core.identities.issuers import (
    Issuer,
    IssuerKey,
    apply_fetched_keys,
    parse_key_set,
    put_issuer,
)
from keystead.services.authentication.issuer_keys import (
    IssuerKeyRefresher,
)
from tests.simulators.loop import simulate
from tests.simulators.web_tokens import make_key_set

URL = "https://issuer.example"
ISSUER_WITH_FETCHED_KEYS = Issuer(name="issuer.example", url=URL, audiences=("keys",), keys=(), is_fetched=True)


def make_issuer_keys(number: int) -> tuple[IssuerKey, ...]:
    """Return the keys of an issuer that uses this one."""
    return parse_key_set(json.dumps(make_key_set(number)).encode())


class Provider:
    """An issuer with a key, the register, and what fetches the one into the other."""

    def __init__(self) -> None:
        """Register the issuer, and one whose keys an operator gave."""
        self.key = 1
        self.failures: list[Exception] = []
        """Raised by the next attempts."""
        self.fetched = 0
        self.unusable_keys: list[dict[str, str]] = []
        given = replace(
            ISSUER_WITH_FETCHED_KEYS,
            name="given.example",
            url="https://given.example",
            keys=make_issuer_keys(3),
            is_fetched=False,
        )
        self.issuers = put_issuer(put_issuer((), given), ISSUER_WITH_FETCHED_KEYS)
        self.told: list[str] = []
        self.followed = IssuerKeyRefresher(lambda: self.issuers, self.fetch, self.store, self.told.append)

    async def fetch(self, url: str) -> bytes:
        """Return the key set, after a second."""
        assert url == URL
        self.fetched += 1
        await asyncio.sleep(1)
        if self.failures:
            raise self.failures.pop(0)
        return json.dumps({"keys": [*make_key_set(self.key)["keys"], *self.unusable_keys]}).encode()

    async def store(self, url: str, found: tuple[IssuerKey, ...]) -> None:
        """Change the register."""
        self.issuers = apply_fetched_keys(self.issuers, url, found)

    @property
    def stored_keys(self) -> tuple[IssuerKey, ...]:
        """The keys in the register."""
        (one,) = [issuer.keys for issuer in self.issuers if issuer.is_fetched]
        return one

    def run_with_refresh(self, script: Callable[[], Awaitable[None]]) -> None:
        """Run a script while keys are kept up to date."""

        async def both() -> None:
            following = asyncio.create_task(self.followed.run())
            await script()
            following.cancel()

        simulate(both)
