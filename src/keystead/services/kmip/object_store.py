"""Stores and reads the objects of KMIP clients, by having the security modules execute ``core.operations.kmip``.

Every call is authenticated again, so a revoked certificate stops working on connections that are already open. KMIP has
no error that tells a client to retry, so a call waits for its quota and for unavailable services instead of failing.
"""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping, Sequence
from typing import Final

import msgspec

from keystead import errors
from keystead.core.backoff import Backoff
from keystead.core.keys.kmip import get_owner_name
from keystead.core.operations.operation import Operation
from keystead.core.operations.paging import encode_marker
from keystead.core.operations.table import find_operation
from keystead.core.ports import Clock
from keystead.core.protocols.authentication import AuthenticatedRequest, KmipRequest
from keystead.core.protocols.aws_json import kmip, shapes
from keystead.core.protocols.aws_json.decoding import decode_request
from keystead.core.protocols.aws_json.kmip import KmipObject, NewKmipObject
from keystead.core.protocols.aws_json.model import Shape
from keystead.core.protocols.proof import read_unverified_claims
from keystead.errors import ServiceError
from keystead.identifiers import Region, is_key_id
from keystead.key_requests.admission import AdmittedRequest
from keystead.key_requests.execution import RequestExecutor
from keystead.primitives.digest import sha256
from keystead.services.kmip.object_limit import ObjectLimit
from keystead.transport.clients.authentication_client import AuthenticationClient

MAX_WAIT_PER_REQUEST_SECONDS: Final = 10.0
"""How long a call may wait for its quota and for retries. Its authentication stays valid for much longer."""
_BURST_ALLOWANCE_SECONDS: Final = 1.0
"""Like all quotas, those of KMIP allow one second's worth of requests at once."""
_TRANSIENT_ERROR_CODES: Final = frozenset({"DependencyTimeoutException", "ThrottlingException"})
_NOT_FOUND_MESSAGE: Final = "The object does not exist."


class KmipCaller(msgspec.Struct, frozen=True):
    """The client at the other end of a TLS connection."""

    fingerprint: bytes
    """The SHA-256 of its certificate in DER."""
    source: str
    """Its IP address."""
    client: str = ""
    """The ARN of its user, for limits and logs but never for authorization."""


class BlockingRateLimiter:
    """Request quotas that delay excess requests, in order of arrival, instead of rejecting them.

    Owned by one event loop.
    """

    def __init__(self, rates: Mapping[str, float]) -> None:
        """``rates`` has each quota's requests per second."""
        self._rates = rates
        self._booked_until: dict[tuple[str, str], float] = {}

    def reserve(self, account: str, quota: str, now: float, deadline: float) -> float | None:
        """Count a request against its quota, and return the seconds that it must wait before it runs.

        Returns None, without counting the request, if the wait would end after the deadline.
        """
        interval = 1 / self._rates[quota]
        booked_until = max(self._booked_until.get((account, quota), now), now) + interval
        delay = max(0.0, booked_until - max(_BURST_ALLOWANCE_SECONDS, interval) - now)
        if delay and now + delay > deadline:
            return None
        self._booked_until[account, quota] = booked_until
        return delay


class KmipObjectStore:
    """The objects of all clients in one region. Every method raises only ServiceError. Owned by one event loop."""

    def __init__(
        self,
        authentication: AuthenticationClient,
        executor: RequestExecutor,
        region: Region,
        rates: Mapping[str, float],
        clock: Clock,
        limit: ObjectLimit,
    ) -> None:
        """``authentication`` must send a ``KmipRequestBatch``. ``rates`` maps each quota to requests per second."""
        self._authentication = authentication
        self._executor = executor
        self._region = region
        self._quotas = BlockingRateLimiter(rates)
        self._clock = clock
        self._limit = limit
        self._users: dict[bytes, str] = {}
        """The ARN of each certificate's user, as of its last successful authentication."""

    async def identify(self, caller: KmipCaller) -> str:
        """Return the ARN of the user that a certificate last belonged to; authenticate it if that is unknown."""
        return self._users.get(caller.fingerprint) or await self.authenticate(caller)

    async def authenticate(self, caller: KmipCaller) -> str:
        """Authenticate a client by its certificate, and return the ARN of the certificate's IAM user."""
        deadline, backoff = self._clock.monotonic() + MAX_WAIT_PER_REQUEST_SECONDS, Backoff()
        while True:
            try:
                # Authenticate a request with an empty body. No operation accepts that body, so the resulting proof
                # cannot be used for anything else.
                authenticated = await self._fetch_authentication_proof(
                    caller, kmip.LIST_KMIP_OBJECTS_OPERATION, sha256()
                )
                return read_unverified_claims(authenticated.proof).principal
            except errors.KeysteadError as error:
                await self._back_off_or_raise_error(error, backoff, deadline, mutates=False)

    async def create(self, caller: KmipCaller, objects: Sequence[NewKmipObject]) -> list[KmipObject]:
        """Create one object, or both keys of a key pair. Either all are stored or none."""
        request = kmip.CreateKmipObjectsRequest(objects=list(objects))
        try:
            async with self._limit.reserve(await self.identify(caller), len(objects)):
                created = await self._execute_with_retries(
                    caller, kmip.CREATE_KMIP_OBJECTS_OPERATION, lambda _: request, kmip.KmipObjectList
                )
        except errors.RepositoryError as error:
            raise _convert_error(error) from None
        return created.objects

    async def create_imported(self, caller: KmipCaller, new: NewKmipObject, imported_id: str) -> None:
        """Create an object that keeps the ID that it has on another server."""
        # Key IDs are looked up first, so the new object would be unreachable.
        if await self.find_by_id(caller, imported_id) is not None:
            raise ServiceError("AlreadyExistsException", "The client has an object with this ID already.")
        await self.create(caller, [msgspec.structs.replace(new, imported_id=imported_id)])

    async def get(self, caller: KmipCaller, identifier: str) -> KmipObject:
        """Return the object with this key ID or imported ID, with its value."""
        if is_key_id(identifier):
            found = await _ignore_missing(self._get(caller, identifier))
            if found is not None:
                return found
        imported = _require_object(await self._find_imported(caller, identifier))
        return await self._get(caller, imported.key_id)

    async def describe(self, caller: KmipCaller, identifier: str) -> KmipObject:
        """Return an object's metadata without its value, even if the KMS key that stores it is disabled."""
        return _require_object(await self.find_by_id(caller, identifier))

    async def find_by_id(self, caller: KmipCaller, identifier: str) -> KmipObject | None:
        """Return the object with this key ID or imported ID, without its value; None if there is none."""
        found = None
        if is_key_id(identifier):
            found = await self._find(caller, lambda _: kmip.DescribeKmipObjectRequest(key_id=identifier))
        return found or await self._find_imported(caller, identifier)

    async def find(self, caller: KmipCaller, name: str) -> KmipObject | None:
        """Return the client's object with this name, without its value; None if there is none."""
        if not 0 < len(name) <= kmip.MAX_NAME_CHARACTERS:
            await self.authenticate(caller)
            return None
        return await self._find(caller, lambda owner: kmip.DescribeKmipObjectRequest(owner=owner, name=name))

    async def list_objects(self, caller: KmipCaller, after: str = "") -> AsyncIterator[KmipObject]:
        """Yield the client's objects after this key ID without their values, oldest first, reading pages as needed."""
        marker = encode_marker(kmip.LIST_KMIP_OBJECTS_OPERATION, after) if after else None
        while True:
            page = await self._list_page(caller, marker)
            for stored in page.objects:
                yield stored
            if page.next_marker is None:
                return
            marker = page.next_marker

    async def update(
        self, caller: KmipCaller, key_id: str, revision: int, attributes: bytes, names: Sequence[str]
    ) -> KmipObject:
        """Replace all attributes and names; raises ConflictException unless the object still has this revision."""
        request = kmip.UpdateKmipObjectRequest(
            key_id=key_id, revision=revision, attributes=attributes, names=list(names)
        )
        return await self._execute_with_retries(
            caller, kmip.UPDATE_KMIP_OBJECT_OPERATION, lambda _: request, KmipObject
        )

    async def destroy(self, caller: KmipCaller, key_id: str) -> None:
        """Schedule the deletion of the KMS key that stores an object, and make the object's names available again."""
        request = kmip.KmipObjectRequest(key_id=key_id)
        await self._execute_with_retries(
            caller, kmip.DESTROY_KMIP_OBJECT_OPERATION, lambda _: request, shapes.ScheduleKeyDeletionResponse
        )

    async def _get(self, caller: KmipCaller, key_id: str) -> KmipObject:
        request = kmip.KmipObjectRequest(key_id=key_id)
        return await self._execute_with_retries(caller, kmip.GET_KMIP_OBJECT_OPERATION, lambda _: request, KmipObject)

    async def _find_imported(self, caller: KmipCaller, identifier: str) -> KmipObject | None:
        if not 0 < len(identifier) <= kmip.MAX_IMPORTED_ID_CHARACTERS:
            return None
        return await self._find(
            caller, lambda owner: kmip.DescribeKmipObjectRequest(owner=owner, imported_id=identifier)
        )

    async def _find(self, caller: KmipCaller, build_request: Callable[[str], Shape]) -> KmipObject | None:
        return await _ignore_missing(
            self._execute_with_retries(caller, kmip.DESCRIBE_KMIP_OBJECT_OPERATION, build_request, KmipObject)
        )

    async def _list_page(self, caller: KmipCaller, marker: str | None) -> kmip.KmipObjectList:
        return await self._execute_with_retries(
            caller,
            kmip.LIST_KMIP_OBJECTS_OPERATION,
            lambda owner: kmip.ListKmipObjectsRequest(owner=owner, marker=marker),
            kmip.KmipObjectList,
        )

    async def _execute_with_retries[ResponseT: Shape](
        self, caller: KmipCaller, action: str, build_request: Callable[[str], Shape], response: type[ResponseT]
    ) -> ResponseT:
        """Execute a request on behalf of a client, and retry it after a transient error if that is safe.

        ``build_request`` builds the request from the name of the user who owns the client's certificate.
        """
        operation = find_operation(action)
        deadline, backoff = self._clock.monotonic() + MAX_WAIT_PER_REQUEST_SECONDS, Backoff()
        while True:
            try:
                admitted = await self._authenticate_and_throttle(caller, operation, build_request, deadline)
                outcome = (await self._executor.execute(admitted)).outcome
                if not outcome.code:
                    return msgspec.json.decode(outcome.body, type=response)
                failure: errors.KeysteadError = ServiceError(outcome.code, outcome.message)
            except errors.KeysteadError as error:
                failure = error
            await self._back_off_or_raise_error(failure, backoff, deadline, mutates=operation.mutates)

    async def _authenticate_and_throttle(
        self, caller: KmipCaller, operation: Operation, build_request: Callable[[str], Shape], deadline: float
    ) -> AdmittedRequest:
        """Authenticate and validate a request, and wait until its quota allows it."""
        # The body may have to name the certificate's owner, and is authenticated by its digest. But only the result of
        # the authentication tells who the owner is. The first request with a certificate, and the first after the
        # certificate has moved to another user, is therefore built twice.
        while True:
            assumed_owner = get_owner_name(self._users.get(caller.fingerprint, ""))
            body = msgspec.json.encode(build_request(assumed_owner))
            authenticated = await self._fetch_authentication_proof(caller, operation.name, sha256(body))
            if get_owner_name(self._users[caller.fingerprint]) == assumed_owner:
                break
        request = decode_request(operation.name, body)
        quota = operation.get_quota_name(request)
        delay = self._quotas.reserve(authenticated.account, quota, self._clock.monotonic(), deadline)
        if delay is None:
            raise ServiceError(
                "LimitExceededException",
                f"The account exceeds its request quota {quota}, and too many requests are already waiting.",
            )
        if delay:
            await asyncio.sleep(delay)
        return AdmittedRequest(operation, body, request, authenticated)

    async def _fetch_authentication_proof(
        self, caller: KmipCaller, action: str, body_digest: bytes
    ) -> AuthenticatedRequest:
        request = KmipRequest(caller.fingerprint, self._region, action, body_digest, caller.source)
        authenticated = await self._authentication.authenticate(request)
        self._users[caller.fingerprint] = read_unverified_claims(authenticated.proof).principal
        return authenticated

    async def _back_off_or_raise_error(
        self, error: errors.KeysteadError, backoff: Backoff, deadline: float, *, mutates: bool
    ) -> None:
        """Wait before the next attempt, or raise the error for the client if the request cannot be retried."""
        client_error, delay = _convert_error(error), backoff.next_delay()
        # A database that fails during a commit may have stored the change, so a retry could create a second object.
        may_be_stored = mutates and isinstance(error, errors.RepositoryError)
        if (
            client_error.code not in _TRANSIENT_ERROR_CODES
            or may_be_stored
            or self._clock.monotonic() + delay > deadline
        ):
            raise client_error from None
        await asyncio.sleep(delay)


async def _ignore_missing(reading: Awaitable[KmipObject]) -> KmipObject | None:
    try:
        return await reading
    except ServiceError as error:
        if error.code != "NotFoundException":
            raise
        return None


def _require_object(found: KmipObject | None) -> KmipObject:
    if found is None:
        raise ServiceError("NotFoundException", _NOT_FOUND_MESSAGE)
    return found


def _convert_error(error: errors.KeysteadError) -> ServiceError:
    """Return the error that the client sees. Internal errors reveal nothing but their kind."""
    if isinstance(error, ServiceError):
        return ServiceError(error.code, _NOT_FOUND_MESSAGE) if error.code == "NotFoundException" else error
    if isinstance(error, errors.PeerUnavailable | errors.RepositoryUnavailable):
        return ServiceError("DependencyTimeoutException", "A service that the request needs is unavailable.")
    if isinstance(error, errors.ChangesStopped | errors.KeyRolledBack):
        return ServiceError("KMSInternalException", "The database has lost changes. Contact the service's operator.")
    return ServiceError("KMSInternalException", f"An internal error occurred ({type(error).__name__}).")
