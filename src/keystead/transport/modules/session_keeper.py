"""Negotiates a service's session with the security modules, and renews it after two thirds of its lifetime."""

import asyncio
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field
from typing import Final, Protocol

from keystead.core.backoff import Backoff
from keystead.core.clock_gaps import is_far_ahead
from keystead.core.domain.state import DomainState
from keystead.core.ports import Clock, Randomness
from keystead.core.protocols.module_session.handshake import Session, create_hello
from keystead.core.protocols.module_session.messages import NONCE_BYTES, Negotiate, SessionResponse, expect_response
from keystead.core.tokens.envelope import read_domain_key_id
from keystead.errors import KeysteadError, PeerUnavailable, Refusal
from keystead.identifiers import DomainId, OperatorId
from keystead.primitives.hpke import RecipientKey
from keystead.primitives.openssh import OperatorKey
from keystead.transport.modules.module_client import ModuleClient

SESSION_CHECK_INTERVAL_SECONDS: Final = 1.0
"""How often to check for a change of the domain or of the system clock."""
SESSION_GRACE_PERIOD_MS: Final = 30_000
"""After this long, every module should accept a session that one of them granted."""


class TrustedDomain(Protocol):
    """The domain according to the newest domain token that this process verified."""

    @property
    def domain(self) -> DomainId:
        """The ID of the only cryptographic domain (group of security modules) that this process trusts."""

    @property
    def state(self) -> DomainState:
        """The domain's current members, operators and rules, as last verified by this process.

        Only the security modules among these members are trusted.
        """


@dataclass(frozen=True, slots=True, kw_only=True)
class OperatorIdentity:
    """The operator ID and signing key of this process."""

    operator: OperatorId
    key: OperatorKey = field(repr=False)


class SessionRenewer:
    """Holds the current session. Every field is owned by the task that runs ``run``."""

    def __init__(
        self,
        identity: OperatorIdentity,
        domain: TrustedDomain,
        clock: Clock,
        randomness: Randomness,
        on_new_session: Callable[[], None],
    ) -> None:
        """``on_new_session`` is called after each new session is negotiated."""
        self._identity = identity
        self._domain = domain
        self._clock = clock
        self._randomness = randomness
        self._on_new_session = on_new_session
        self._session: Session | None = None
        self._discarded = asyncio.Event()

    @property
    def session(self) -> Session | None:
        """The current session; None if it has expired, was rejected, or was never granted."""
        session = self._session
        if session is None or self._discarded.is_set() or session.expires <= self._clock.now():
            return None
        return session

    def handle_rejected_session(self, session: Session, *, in_use: bool) -> None:
        """Trigger the negotiation of a new session, because a security module has rejected this one.

        Nothing happens if the session is younger than SESSION_GRACE_PERIOD_MS and another module accepts it
        (``in_use``), because the rejecting module may just be lagging behind.
        """
        if session is self._session and not (in_use and self._clock.now() - session.started < SESSION_GRACE_PERIOD_MS):
            self._discarded.set()

    async def run(self, clients: Iterable[ModuleClient]) -> None:
        """Keep a valid session with the security modules until cancelled.

        ``clients`` has one client per module. Each new session is negotiated with the first module that grants one.
        """
        backoff = Backoff(jitter=self._randomness)
        while True:
            try:
                session = await self._negotiate(clients)
            except PeerUnavailable, Refusal:
                await asyncio.sleep(backoff.next_delay())
                continue
            self._session = session
            self._discarded.clear()
            self._on_new_session()
            if await self._wait_until_due(session):
                backoff.reset()
            else:
                await asyncio.sleep(backoff.next_delay())

    async def _negotiate(self, clients: Iterable[ModuleClient]) -> Session:
        """Return a session from the first module that grants one; raises the last module's error if none does."""
        failure: KeysteadError = PeerUnavailable("no module is connected")
        for client in clients:
            if client.greeting is None:
                continue
            try:
                return await self._negotiate_with(client)
            except (PeerUnavailable, Refusal) as error:
                failure = error
        raise failure

    async def _negotiate_with(self, client: ModuleClient) -> Session:
        connection = client.connection
        if connection is None:
            raise PeerUnavailable("the connection to the security module has closed")
        offered = create_hello(
            self._identity.key,
            self._identity.operator,
            self._domain.domain,
            connection.greeting.result(),
            RecipientKey.generate(self._randomness),
            self._randomness.generate_bytes(NONCE_BYTES),
            self._clock.now(),
        )
        response = expect_response(SessionResponse, await client.send_admin_request(Negotiate(offered.hello)))
        members = {module: member.ed25519 for module, member in self._domain.state.members_by_id.items()}
        return offered.verify_response(response.accept, members, self._clock.now())

    async def _wait_until_due(self, session: Session) -> bool:
        """Return True when the session is due for renewal, or False as soon as it must be replaced early.

        It must be replaced if a module rejected it, or if its session key is encrypted under an old domain key, which
        modules will soon stop accepting.
        """
        while (left := (session.renewal_time - self._clock.now()) / 1000) > 0:
            if self._is_outdated(session) or is_far_ahead(session.started, self._clock.now()):
                return False
            try:
                async with asyncio.timeout(min(left, SESSION_CHECK_INTERVAL_SECONDS)):
                    await self._discarded.wait()
                    return False
            except TimeoutError:
                continue
        return True

    def _is_outdated(self, session: Session) -> bool:
        keys = self._domain.state.domain_keys
        return bool(keys) and read_domain_key_id(session.operator_key_token) != keys[-1].id
