"""Handles connections to the authentication service: a challenge, the client's signed response, then requests.

Front ends, storage services and KMIP services send batches of requests. Identity services send one request per message.
"""

import asyncio
from collections import Counter
from collections.abc import Callable, Coroutine, Mapping
from typing import Final, Protocol

from keystead.core.domain.state import DomainState, Permission
from keystead.core.ports import Buffer, Channel, ChannelHandler, Clock, Randomness
from keystead.core.protocols import authentication
from keystead.core.protocols.authentication import RequestFailure
from keystead.core.protocols.module_session.handshake import Session
from keystead.core.protocols.proof import AuthenticationProofIssuer, derive_authentication_mac_key
from keystead.errors import NotPermitted, Refusal, SessionError, UnknownOperator
from keystead.identifiers import OperatorId, Region
from keystead.primitives.labels import DomainSeparationLabel
from keystead.primitives.secret import Secret
from keystead.primitives.signatures import verify_ed25519
from keystead.services.authentication.authenticator import (
    AUTHENTIC_VERDICT,
    MODULES_UNREACHABLE_ERROR,
    Authenticator,
    Voucher,
)
from keystead.services.authentication.handover import IdentityStorePeerHandler
from keystead.services.authentication.identity_requests import IdentityRequestHandler
from keystead.services.authentication.storage_requests import StorageAuthorizer

_MAX_PENDING_REQUESTS: Final = 256
"""Limit for the unfinished requests on one connection."""


class SecurityModuleSessionProvider(Protocol):
    """Provides the current session with one region's security modules."""

    @property
    def current_session(self) -> Session | None:
        """This service's session with the region's security modules; None if it has none at the moment."""


class CachingMacKeyProvider:
    """Derives the key for proving requests to each region's modules from the session with them, once per session."""

    def __init__(self, sessions: Mapping[Region, SecurityModuleSessionProvider]) -> None:
        """``sessions`` has the session of each region. ``get_session_tokens`` lists the regions in the same order."""
        self._sessions = sessions
        self._cached: list[Session | None] = [None] * len(sessions)
        self._mac_keys: dict[str, Voucher] = {}
        self._tokens = (b"",) * len(sessions)

    def get_mac_keys_by_region(self) -> Mapping[str, Voucher]:
        """Return each region's MAC key, which proves to the region's security modules that a request is authentic.

        Regions where this service has no session with the security modules are omitted.
        """
        for index, (region, sessions) in enumerate(self._sessions.items()):
            session = sessions.current_session
            if session is not self._cached[index]:
                self._cached[index] = session
                self._replace_key_for_region(region, None if session is None else _build_voucher(session, index))
        return self._mac_keys

    def get_session_tokens(self) -> tuple[bytes, ...]:
        """Return the tokens of this service's sessions with the security modules, one for each region.

        The regions are in the order in which they were passed to the constructor. A region without a session gets
        ``b""``.
        """
        return self._tokens

    def _replace_key_for_region(self, region: Region, mac_key: Voucher | None) -> None:
        self._mac_keys.pop(region, None)
        if mac_key is not None:
            self._mac_keys[region] = mac_key
        tokens_by_index = {mac_key.index: mac_key.token for mac_key in self._mac_keys.values()}
        self._tokens = tuple(tokens_by_index.get(index, b"") for index in range(len(self._sessions)))


def _build_voucher(session: Session, index: int) -> Voucher:
    with Secret.zeros(32) as key:
        derive_authentication_mac_key(session.key.view, key.view)
        return Voucher(AuthenticationProofIssuer(key.view), session.operator_key_token, index)


class MacKeyProvider(Protocol):
    """Provides, for each region, the MAC key and session token that prove authenticated requests to its modules."""

    def get_mac_keys_by_region(self) -> Mapping[str, Voucher]:
        """Return each region's MAC key, which proves to the region's security modules that a request is authentic.

        Regions where this service has no session with the security modules are omitted.
        """

    def get_session_tokens(self) -> tuple[bytes, ...]:
        """Return the tokens of this service's sessions with the security modules, one for each region.

        A region's token is at the position given by ``Voucher.index``. It is ``b""`` if the region has
        no session.
        """


class ClientConnection(ChannelHandler):
    """A connection from a front end or another service. Any protocol violation closes it."""

    def __init__(
        self,
        authenticator: Authenticator,
        storage: StorageAuthorizer,
        mac_key_provider: MacKeyProvider,
        state: Callable[[], DomainState],
        handover: IdentityStorePeerHandler,
        clock: Clock,
        randomness: Randomness,
        identity: IdentityRequestHandler | None = None,
    ) -> None:
        """``state`` returns the newest state of the domain; ``identity`` handles STS and IAM requests."""
        self._delayed_batches: list[authentication.RequestBatch] = []
        self._handover = handover
        self._authenticator = authenticator
        self._storage = storage
        self._mac_key_provider = mac_key_provider
        self._state = state
        self._clock = clock
        self._nonce = randomness.generate_bytes(authentication.CHALLENGE_BYTES)
        self._channel: Channel | None = None
        self._audience: OperatorId | None = None
        self._identity = identity
        self._pending_tasks: set[asyncio.Task[None]] = set()

    def on_channel_open(self, channel: Channel) -> None:
        """Send the client an authentication challenge."""
        self._channel = channel
        channel.send(authentication.encode(authentication.Challenge(self._nonce)))

    def on_channel_message(self, message: Buffer) -> None:
        """Dispatch a message, and close the channel if it is malformed or not permitted."""
        channel = self._channel
        if channel is None:
            return
        try:
            self._dispatch(authentication.decode_message_to_authentication_service(message), channel)
        except Refusal:
            channel.close()

    def _dispatch(self, decoded: authentication.ToService, channel: Channel) -> None:
        if isinstance(decoded, authentication.ChallengeResponse):
            self._verify_challenge_response(decoded)
        elif isinstance(decoded, authentication.IdentityRequest):
            self._start_identity_request(decoded)
        elif isinstance(decoded, authentication.ResealBucketRecordsRequest):
            operator = self._require_operator(Permission.SERVE)
            channel.send(authentication.encode(self._storage.resealer.reseal(decoded, operator)))
        elif isinstance(decoded, authentication.RequestBatch):
            self._handle_batch(decoded, channel)
        elif isinstance(decoded, authentication.ClientCertificatesRequest):
            self._require_operator(Permission.KMIP)
            self._start_task(self._send_certificates(channel))
        elif isinstance(decoded, authentication.IdentityStoreUpdateRequest):
            self._start_task(self._send_identity_store(decoded, channel))
        else:  # the request carries its own signature, so the client need not authenticate first
            channel.send(authentication.encode(self._handover.respond_with_registry_keys(decoded, self._nonce)))

    def on_channel_close(self) -> None:
        """Forget the closed connection, so that no more responses are sent on it."""
        self._channel = None

    async def _send_identity_store(self, request: authentication.IdentityStoreUpdateRequest, channel: Channel) -> None:
        try:
            response = await asyncio.to_thread(self._handover.respond_with_store, request, self._nonce)
        except Refusal, OSError:
            channel.close()
        else:
            channel.send(authentication.encode(response))

    async def _send_certificates(self, channel: Channel) -> None:
        credentials = self._authenticator.credentials
        try:
            await credentials.load_newest()
        except Refusal, OSError:
            channel.close()
        else:
            certificates = credentials.list_certificates(self._clock.now())
            channel.send(authentication.encode(authentication.ClientCertificatesResponse(certificates)))

    def _start_task(self, work: Coroutine[object, object, None]) -> None:
        """Finish a request in the background; raises NotPermitted if too many are pending."""
        if len(self._pending_tasks) >= _MAX_PENDING_REQUESTS:
            work.close()
            raise NotPermitted("too many pending requests")
        task = asyncio.create_task(work)
        self._pending_tasks.add(task)
        task.add_done_callback(self._pending_tasks.discard)

    def _handle_batch(self, batch: authentication.RequestBatch, channel: Channel) -> None:
        """Authenticate a batch, or delay it if it names credentials that only a newer identity store may contain."""
        self._require_operator(_get_permission_required_for_batch(batch))
        credentials = self._authenticator.credentials
        if not self._delayed_batches:  # verdicts go out in order
            credentials.has_missed_change = False
            verdicts = self._authenticate_batch(batch)
            if not credentials.has_missed_change:
                channel.send(authentication.encode(verdicts))
                return
            # These verdicts are not sent, so the metrics must not count them.
            handler = self._storage if isinstance(batch, authentication.S3RequestBatch) else self._authenticator
            handler.verdict_counts -= Counter(map(_get_metric_label_for_result, verdicts.verdicts))
            self._start_task(self._handle_delayed_batches(channel))
        elif len(self._delayed_batches) >= _MAX_PENDING_REQUESTS:
            raise NotPermitted("the client has sent too many batches of requests without waiting for the responses")
        self._delayed_batches.append(batch)

    async def _handle_delayed_batches(self, channel: Channel) -> None:
        try:
            await self._authenticator.credentials.load_newest()
            while self._delayed_batches:
                channel.send(authentication.encode(self._authenticate_batch(self._delayed_batches.pop(0))))
        except Refusal:
            channel.close()
        except Exception:
            channel.close()  # or the front end would wait for these verdicts forever
            raise

    def _verify_challenge_response(self, introduction: authentication.ChallengeResponse) -> None:
        if self._audience is not None:
            raise SessionError("the client has already authenticated")
        operator = self._state().find_operator(introduction.operator)
        if operator is None:
            raise UnknownOperator("the client's signing key is not registered in the domain")
        if {Permission.SERVE, Permission.IDENTIFY, Permission.KMIP}.isdisjoint(operator.permissions):
            raise NotPermitted("the client is not a front end, an identity service or a KMIP service")
        verify_ed25519(
            operator.public_key.ed25519,
            DomainSeparationLabel.AUTHENTICATION_CHALLENGE,
            self._nonce,
            introduction.signature,
        )
        self._audience = operator.id

    def _require_operator(self, permission: Permission) -> OperatorId:
        """Check that the client has authenticated and currently has this permission, and return the client's id.

        Raises a Refusal otherwise.
        """
        if self._audience is None:
            raise SessionError("the client must authenticate first")
        operator = self._state().find_operator(self._audience)
        if operator is None or permission not in operator.permissions:
            raise NotPermitted(f"the operator does not have the '{permission.name.lower()}' permission")
        return self._audience

    def _start_identity_request(self, request: authentication.IdentityRequest) -> None:
        self._require_operator(Permission.IDENTIFY)
        if self._identity is None:
            raise NotPermitted("this service does not accept STS and IAM requests")
        self._start_task(self._handle_identity_request(self._identity, request))

    async def _handle_identity_request(
        self, identity: IdentityRequestHandler, request: authentication.IdentityRequest
    ) -> None:
        try:
            response = await identity.handle(request, self._clock.now())
        except Refusal:
            if self._channel is not None:
                self._channel.close()
            return
        if self._channel is not None:
            self._channel.send(authentication.encode(response))

    def _authenticate_batch(self, batch: authentication.RequestBatch) -> authentication.AuthenticationResultBatch:
        audience = self._require_operator(_get_permission_required_for_batch(batch))
        mac_keys = self._mac_key_provider.get_mac_keys_by_region()
        if not mac_keys or self._authenticator.credentials.is_outdated:
            self._authenticator.verdict_counts[MODULES_UNREACHABLE_ERROR.code] += len(batch.requests)
            return authentication.AuthenticationResultBatch(
                batch.number,
                (b"",) * len(self._mac_key_provider.get_session_tokens()),  # the client then tries another host
                (MODULES_UNREACHABLE_ERROR,) * len(batch.requests),
            )
        now = self._clock.now()
        if isinstance(batch, authentication.S3RequestBatch):
            storage_verdicts = tuple(
                [self._storage.authorize(request, audience, mac_keys, now) for request in batch.requests]
            )
            return authentication.AuthenticationResultBatch(
                batch.number, self._mac_key_provider.get_session_tokens(), storage_verdicts
            )
        if isinstance(batch, authentication.KmipRequestBatch):
            authenticate_client = self._authenticator.authenticate_kmip_client
            verdicts = tuple([authenticate_client(request, audience, mac_keys, now) for request in batch.requests])
        else:
            authenticate = self._authenticator.authenticate
            verdicts = tuple([authenticate(request, audience, mac_keys, now) for request in batch.requests])
        for verdict in verdicts:
            self._authenticator.verdict_counts[_get_metric_label_for_result(verdict)] += 1
        return authentication.AuthenticationResultBatch(
            batch.number, self._mac_key_provider.get_session_tokens(), verdicts
        )


def _get_permission_required_for_batch(batch: authentication.RequestBatch) -> Permission:
    # Client certificates are public, and a KMIP request only names one. If the 'serve' permission were enough to send
    # it, a front end could read every KMIP object.
    return Permission.KMIP if isinstance(batch, authentication.KmipRequestBatch) else Permission.SERVE


def _get_metric_label_for_result(verdict: object) -> str:
    return verdict.code if isinstance(verdict, RequestFailure) else AUTHENTIC_VERDICT
