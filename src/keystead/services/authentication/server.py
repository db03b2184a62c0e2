"""Handles connections to the authentication service: a challenge, an introduction, then requests and responses.

Front ends and storage services send batches of requests. Identity services send one request per message.
"""

import asyncio
from collections import Counter
from collections.abc import Callable, Coroutine, Mapping
from typing import Final, Protocol

from keystead.core.domain.state import DomainState, Permission
from keystead.core.ports import Buffer, Channel, ChannelHandler, Clock, Randomness
from keystead.core.protocols import authentication
from keystead.core.protocols.authentication import Denied
from keystead.core.protocols.module_session.handshake import Session
from keystead.core.protocols.proof import Prover, proof_key
from keystead.errors import NotPermitted, Refusal, SessionError, UnknownOperator
from keystead.identifiers import OperatorId, Region
from keystead.primitives.labels import Label
from keystead.primitives.secret import Secret
from keystead.primitives.signatures import verify_ed25519
from keystead.services.authentication.authenticator import AUTHENTIC, UNAVAILABLE, Authenticator, Voucher
from keystead.services.authentication.handover import RegisterHandover
from keystead.services.authentication.identity_requests import IdentityRequests
from keystead.services.authentication.storage_requests import StorageAuthorizer

_MOST_UNANSWERED: Final = 256
"""Limit for the unfinished requests on one connection."""


class ModuleSession(Protocol):
    """Provides the current session with one region's security modules."""

    @property
    def current_session(self) -> Session | None:
        """The current session, if any."""


class SessionVouching:
    """Derives a voucher from each region's module session, once per session."""

    def __init__(self, sessions: Mapping[Region, ModuleSession]) -> None:
        """``sessions`` has the regions in the order of their vouchers."""
        self._sessions = sessions
        self._cached: list[Session | None] = [None] * len(sessions)
        self._vouchers: dict[str, Voucher] = {}
        self._tokens = (b"",) * len(sessions)

    def vouchers(self) -> Mapping[str, Voucher]:
        """Return the current vouchers by region, without regions that have no session."""
        for index, (region, sessions) in enumerate(self._sessions.items()):
            session = sessions.current_session
            if session is not self._cached[index]:
                self._cached[index] = session
                self._replace(region, None if session is None else _voucher(session, index))
        return self._vouchers

    def tokens(self) -> tuple[bytes, ...]:
        """Return the operator key tokens of all regions in order; empty for regions without a session."""
        return self._tokens

    def _replace(self, region: Region, voucher: Voucher | None) -> None:
        self._vouchers.pop(region, None)
        if voucher is not None:
            self._vouchers[region] = voucher
        by_place = {voucher.index: voucher.token for voucher in self._vouchers.values()}
        self._tokens = tuple(by_place.get(index, b"") for index in range(len(self._sessions)))


def _voucher(session: Session, index: int) -> Voucher:
    with Secret.blank(32) as key:
        proof_key(session.key.view, key.view)
        return Voucher(Prover(key.view), session.operator_key_token, index)


class Vouching(Protocol):
    """Provides the vouchers of all regions."""

    def vouchers(self) -> Mapping[str, Voucher]:
        """Return the current vouchers by region, without regions that have no session."""

    def tokens(self) -> tuple[bytes, ...]:
        """Return the operator key tokens of all regions in order; empty for regions without a session."""


class FrontEndConnection(ChannelHandler):
    """A connection from a front end or another service. Any protocol violation closes it."""

    def __init__(
        self,
        authenticator: Authenticator,
        storage: StorageAuthorizer,
        vouching: Vouching,
        state: Callable[[], DomainState],
        handover: RegisterHandover,
        clock: Clock,
        randomness: Randomness,
        identity: IdentityRequests | None = None,
    ) -> None:
        """``state`` returns the newest state of the domain; ``identity`` handles STS and IAM requests."""
        self._delayed: list[authentication.Batch | authentication.StorageBatch] = []
        self._handover = handover
        self._authenticator = authenticator
        self._storage = storage
        self._vouching = vouching
        self._state = state
        self._clock = clock
        self._nonce = randomness.token(authentication.CHALLENGE_SIZE)
        self._channel: Channel | None = None
        self._audience: OperatorId | None = None
        self._identity = identity
        self._answering: set[asyncio.Task[None]] = set()

    def opened(self, channel: Channel) -> None:
        """Challenge the front end."""
        self._channel = channel
        channel.send(authentication.encode(authentication.Challenge(self._nonce)))

    def received(self, message: Buffer) -> None:
        """Dispatch a message, and close the channel if it is malformed or not permitted."""
        channel = self._channel
        if channel is None:
            return
        try:
            decoded = authentication.decode_at_service(message)
            if isinstance(decoded, authentication.Introduction):
                self._introduced(decoded)
            elif isinstance(decoded, authentication.IdentityRequest):
                self._answer(decoded)
            elif isinstance(decoded, authentication.RenewRecords):
                operator = self._introduced_operator(Permission.SERVE)
                channel.send(authentication.encode(self._storage.renewal.renew(decoded, operator)))
            elif isinstance(decoded, authentication.Batch | authentication.StorageBatch):
                self._answer_batch(decoded, channel)
            elif isinstance(decoded, authentication.NewestRegisterRequest):
                self._start_task(self._send_register(decoded, channel))
            else:
                channel.send(authentication.encode(self._handed_over(decoded)))
        except Refusal:
            channel.close()

    def closed(self) -> None:
        """Drop the channel."""
        self._channel = None

    def _handed_over(
        self, request: authentication.RegisterKeyRequest | authentication.KeyStoreKeysRequest
    ) -> authentication.RegisterKey | authentication.KeyStoreKeys:
        """Respond to a request for keys. Such a request carries its own signature and needs no introduction."""
        if isinstance(request, authentication.RegisterKeyRequest):
            return self._handover.key_alone(request, self._nonce)
        return self._handover.key_store_keys(request, self._nonce)

    async def _send_register(self, request: authentication.NewestRegisterRequest, channel: Channel) -> None:
        try:
            response = await asyncio.to_thread(self._handover.newest, request, self._nonce)
        except (Refusal, OSError):
            channel.close()
        else:
            channel.send(authentication.encode(response))

    def _start_task(self, work: Coroutine[object, object, None]) -> None:
        """Finish a request in the background; raises NotPermitted if too many are pending."""
        if len(self._answering) >= _MOST_UNANSWERED:
            work.close()
            raise NotPermitted("too many pending requests")
        task = asyncio.create_task(work)
        self._answering.add(task)
        task.add_done_callback(self._answering.discard)

    def _answer_batch(self, batch: authentication.Batch | authentication.StorageBatch, channel: Channel) -> None:
        """Send the verdicts, or delay the batch if it names credentials that only a newer store may contain."""
        self._introduced_operator(Permission.SERVE)
        credentials = self._authenticator.credentials
        if not self._delayed:  # verdicts go out in order
            credentials.has_missed_change = False
            verdicts = self._verdicts(batch)
            if not credentials.has_missed_change:
                channel.send(authentication.encode(verdicts))
                return
            # These verdicts are not sent, so the metrics must not count them.
            judge = self._storage if isinstance(batch, authentication.StorageBatch) else self._authenticator
            judge.verdicts -= Counter(map(_name_verdict, verdicts.verdicts))
            self._start_task(self._answer_delayed(channel))
        elif len(self._delayed) >= _MOST_UNANSWERED:
            raise NotPermitted("too many pending batches")
        self._delayed.append(batch)

    async def _answer_delayed(self, channel: Channel) -> None:
        try:
            await self._authenticator.credentials.catch_up()
            while self._delayed:
                channel.send(authentication.encode(self._verdicts(self._delayed.pop(0))))
        except Refusal:
            channel.close()
        except Exception:
            channel.close()  # or the front end would wait for these verdicts forever
            raise

    def _introduced(self, introduction: authentication.Introduction) -> None:
        if self._audience is not None:
            raise SessionError("the client has already introduced itself")
        operator = self._state().operator(introduction.operator)
        if operator is None:
            raise UnknownOperator("not an operator of the domain")
        if {Permission.SERVE, Permission.IDENTIFY}.isdisjoint(operator.permissions):
            raise NotPermitted("neither a front end nor an identity service")
        verify_ed25519(operator.public.ed25519, Label.AUTHENTICATION_CHALLENGE, self._nonce, introduction.signature)
        self._audience = operator.id

    def _introduced_operator(self, permission: Permission) -> OperatorId:
        """Return the connection's operator; raises a Refusal unless it currently has this permission."""
        if self._audience is None:
            raise SessionError("the client must introduce itself first")
        operator = self._state().operator(self._audience)
        if operator is None or permission not in operator.permissions:
            raise NotPermitted(f"the operator may not {permission.name.lower()}")
        return self._audience

    def _answer(self, request: authentication.IdentityRequest) -> None:
        self._introduced_operator(Permission.IDENTIFY)
        if self._identity is None:
            raise NotPermitted("this service does not accept STS and IAM requests")
        self._start_task(self._answer_later(self._identity, request))

    async def _answer_later(self, identity: IdentityRequests, request: authentication.IdentityRequest) -> None:
        try:
            answer = await identity.answer(request, self._clock.now())
        except Refusal:
            if self._channel is not None:
                self._channel.close()
            return
        if self._channel is not None:
            self._channel.send(authentication.encode(answer))

    def _verdicts(self, batch: authentication.Batch | authentication.StorageBatch) -> authentication.Verdicts:
        audience = self._introduced_operator(Permission.SERVE)
        vouchers = self._vouching.vouchers()
        if not vouchers:
            self._authenticator.verdicts[UNAVAILABLE.code] += len(batch.requests)
            return authentication.Verdicts(batch.number, self._vouching.tokens(), (UNAVAILABLE,) * len(batch.requests))
        now = self._clock.now()
        if isinstance(batch, authentication.StorageBatch):
            judged = tuple([self._storage.authorize(request, audience, vouchers, now) for request in batch.requests])
            return authentication.Verdicts(batch.number, self._vouching.tokens(), judged)
        authenticate = self._authenticator.authenticate
        verdicts = tuple([authenticate(request, audience, vouchers, now) for request in batch.requests])
        self._authenticator.verdicts.update(map(_name_verdict, verdicts))
        return authentication.Verdicts(batch.number, self._vouching.tokens(), verdicts)


def _name_verdict(verdict: object) -> str:
    return verdict.code if isinstance(verdict, Denied) else AUTHENTIC
