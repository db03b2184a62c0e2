"""Handles the STS and IAM requests that identity services forward unchanged.

The identity service makes no decisions. This module verifies the client's signature over the body, parses the body,
evaluates the caller's policies, runs the operation, stores any change and renders the response.
"""

import asyncio
from collections import Counter
from collections.abc import Awaitable, Callable, Iterable, Iterator, Mapping
from contextlib import AbstractContextManager, contextmanager
from functools import lru_cache, partial
from http import HTTPStatus
from types import MappingProxyType
from typing import Final, TypeVar

from msgspec.structs import replace

from keystead.core.audit.identity_events import Act
from keystead.core.identities.caller import attached_policies, caller_of
from keystead.core.identities.last_used import LastUseTracker
from keystead.core.identities.operations import table
from keystead.core.identities.operations.operation import Asked, Caller, Done, IdentityOperation, Judge, TrailEvent
from keystead.core.identities.request_quotas import RECORDED_REFUSALS, RequestBill, RequestLimiter
from keystead.core.identities.room import require_room
from keystead.core.identities.session import StsSession, iso_time
from keystead.core.identities.web_tokens import UnknownIssuerKey
from keystead.core.policy.budget import EvaluationThrottle
from keystead.core.policy.compiled import CompiledPolicy, compile_policy
from keystead.core.policy.condition_keys import Values
from keystead.core.policy.decision import ImplicitDeny, require
from keystead.core.policy.document import PolicyKind, parse
from keystead.core.policy.evaluation import evaluate
from keystead.core.policy.principals import Principal
from keystead.core.policy.request import EvaluationRequest, of_principal, of_time
from keystead.core.ports import Randomness
from keystead.core.protocols.authentication import AuthenticationRequest, IdentityAnswer, IdentityRequest
from keystead.core.protocols.aws_json.model import Shape
from keystead.core.protocols.aws_query import decoding, rendering
from keystead.core.protocols.proof import StandingClaims
from keystead.core.protocols.sigv4.canonical import headers_of
from keystead.core.protocols.sigv4.verification import Claimed, RequestTemplates, claimed
from keystead.core.request_ids import RequestIds, format_request_id
from keystead.errors import (
    ConflictError,
    FormatError,
    NotWrittenDown,
    PeerUnavailable,
    RepositoryError,
    ServiceError,
)
from keystead.identifiers import AccountId, OperatorId, Region
from keystead.primitives.digest import sha256
from keystead.services.authentication.authenticator import AUTHENTIC, SigningKeys, of_connection
from keystead.services.authentication.credentials import SealedCredentials
from keystead.services.authentication.trail import IdentityTrail, TrailQueue, Witness

T = TypeVar("T")

_GLOBAL: Final = Region("us-east-1")
"""The region for which clients sign IAM requests, wherever they are."""
_NO_REGION: Final = Region("aws-global")
"""The region for which the AWS SDK for Java signs requests to global services."""
_DENIED: Final = "AccessDenied"
_POLICIES: Final = 1_024
_NOTHING: Final[Mapping[str, Values]] = MappingProxyType({})
_MAX_REFUSED_NAME_CHARACTERS: Final = 200
"""The ARN in a denied request is truncated in the audit trail, because the caller can choose it freely."""
_TARGET: Final = "x-amz-target"
_USER_AGENT: Final = -1
"""The position of the User-Agent value among the headers that signature verification extracts."""


class IdentityRequests:
    """Handles STS and IAM requests. Owned by one event loop; changes run one at a time on a worker thread."""

    def __init__(  # noqa: PLR0913, the last three have defaults
        self,
        credentials: SealedCredentials,
        signing_keys: SigningKeys,
        regions: frozenset[Region],
        change: Callable[[Witness], AbstractContextManager[SealedCredentials]],
        trail: IdentityTrail,
        randomness: Randomness,
        report: Callable[[str, str], None],
        operations: Mapping[tuple[str, str], IdentityOperation] = table.OPERATIONS,
        *,
        limiter: RequestLimiter | None = None,
        last_uses: LastUseTracker | None = None,
    ) -> None:
        """``lock_store`` locks the identity store and yields its newest version; it is called on a worker thread.

        Each change, new session and denial is written to ``trail`` before the response is sent. ``report`` is called
        with the request id and error type of each internal failure. Without a ``limiter``, there are no request quotas.
        """
        self._credentials = credentials
        self._signing_keys = signing_keys
        self._templates = {
            decoding.STS: RequestTemplates(frozenset({*regions, _NO_REGION}), decoding.STS),
            decoding.IAM: RequestTemplates(frozenset({*regions, _GLOBAL, _NO_REGION}), decoding.IAM),
        }
        self._change = change
        self._changing = asyncio.Lock()
        self._searching = asyncio.Lock()
        self._trail = TrailQueue(trail)
        self._request_ids = RequestIds(randomness)
        self._report = report
        self._operations = operations
        self._throttle = EvaluationThrottle()
        self._limiter = limiter or RequestLimiter({}, lambda: 0.0)
        self._last_uses = last_uses or LastUseTracker()
        self.verdicts: Counter[str] = Counter()
        """Number of verdicts since startup, by ``AUTHENTIC`` or error code."""
        self.seek_key: Callable[[str], Awaitable[bool]] = _not_fetched
        """Fetches the keys of the identity provider with this URL, and returns whether they may have changed."""

    async def answer(self, request: IdentityRequest, now: int) -> IdentityAnswer:
        """Return the response; ``now`` is in milliseconds. Raises FormatError if the body does not match its digest."""
        if sha256(request.body) != request.signed.body_digest:
            raise FormatError("the digest does not match the request body")
        request_id = self._request_ids.make()
        text_id, service = format_request_id(request_id).decode(), decoding.STS
        try:
            form = decoding.decode(request.body)
            service = form.service
            _require_form_alone(request.signed)
            await self._credentials.catch_up()
            bill = RequestBill(self._limiter)
            done = await self._with_new_key(form, request.signed, request_id, now, bill)
            body = rendering.render(service, form.action, self._content(done), text_id)
            bill.charge_response(len(body))
            self.verdicts[AUTHENTIC] += 1
            return IdentityAnswer(request.number, HTTPStatus.OK.value, request_id, body)
        except ServiceError as error:
            name, message = rendering.error_name(error.code), error.message
        except (ConflictError, RepositoryError, NotWrittenDown) as error:
            # Another host won the race, or the database or audit trail is unavailable. Nothing was changed.
            if isinstance(error, NotWrittenDown):
                self._report(text_id, type(error).__name__)
            name, message = "ServiceUnavailable", "The identity store cannot be changed at the moment. Try again."
        except Exception as error:  # noqa: BLE001 - the client always gets a response, which reveals no details
            self._report(text_id, type(error).__name__)
            name, message = rendering.error_name(""), None
        self.verdicts[name] += 1
        body = rendering.error_body(service, name, message, text_id)
        return IdentityAnswer(request.number, rendering.status_of(name), request_id, body)

    async def _with_new_key(
        self, form: decoding.Form, signed: AuthenticationRequest, request_id: bytes, now: int, bill: RequestBill
    ) -> Done:
        """Run the operation, and retry once after fetching an identity provider's new keys; raises ServiceError."""
        try:
            return await self._done(form, signed, request_id, now, bill)
        except UnknownIssuerKey as error:
            try:
                if not await self.seek_key(error.issuer):
                    raise
            except PeerUnavailable:
                raise ServiceError(
                    "IDPCommunicationError", "The keys of the identity provider cannot be fetched."
                ) from None
        await self._credentials.catch_up()
        return await self._done(form, signed, request_id, now, bill)

    async def _done(
        self, form: decoding.Form, signed: AuthenticationRequest, request_id: bytes, now: int, bill: RequestBill
    ) -> Done:
        """Authenticate the caller and run the operation; raises ServiceError.

        Changes, new sessions, denials and failed changes are written to the audit trail.
        """
        operation = self._operations.get((form.service, form.action))
        if operation is None:
            raise ServiceError("InvalidAction", f"Could not find operation {form.action} for version {_version(form)}")
        claim = self._claim(signed, form.service, now) if operation.is_signed else None
        judged: dict[str, Mapping[str, str]] = {}
        asked_with = partial(self._asked, claim, signed, now, judged)
        asked = asked_with(self._credentials, self._signing_keys)
        act = Act(request_id, _standing(f"{form.service}:{form.action}", asked, self._trail.operator), judged)
        self._admit(operation, asked, bill)
        try:
            parameters = decoding.parameters(form, operation.parameters)
            if operation.changes:
                await self._run_on_worker(partial(_refuse_denied, operation, asked, parameters))
                return await self._changed(operation, asked_with, parameters, act)
            run = partial(operation.run, asked, parameters)
            done = await self._run_on_worker(run) if form.service == decoding.IAM else run()
        except ServiceError as error:
            code = rendering.error_name(error.code)
            if asked.caller is not None and (operation.changes or code == _DENIED):  # anonymous ones could fill a disk
                await self._record_refusal(replace(act, code=code), asked.caller)
            raise
        if done.session is not None:
            # Unsigned requests are charged to the role's account only on success, or anyone could use up its quota.
            bill.admit(operation.service, done.session.arn.split(":")[4], changes=False, is_root=False)
            await self._trail.record(_of_session(act, done.session, done.events))
        return done

    def _admit(self, operation: IdentityOperation, asked: Asked, bill: RequestBill) -> None:
        """Charge a signed request to its quota, and record its credential's last use; raises ServiceError."""
        caller = asked.caller
        if caller is not None:
            region = str(caller.context["aws:requestedregion"])
            self._last_uses.record(caller.access_key_id, caller.session, operation.service, region, asked.now)
            bill.admit(operation.service, caller.account, changes=operation.changes, is_root=caller.attached is None)

    async def _record_refusal(self, act: Act, caller: Caller) -> None:
        """Audit a denied or failed request; raises NotWrittenDown, or ServiceError Throttling after too many.

        A caller never learns that a request was denied unless the denial is in the audit trail.
        """
        # By unique id, because callers can create any number of session names.
        principal = caller.account if caller.attached is None else caller.attached.unique_id
        self._limiter.admit(RECORDED_REFUSALS, principal)
        concerned = {name[:_MAX_REFUSED_NAME_CHARACTERS]: details for name, details in act.concerned.items()}
        await self._trail.record(replace(act, concerned=concerned))

    async def _run_on_worker(self, search: Callable[[], T]) -> T:
        """Run an operation that may scan the store on a worker thread, so that it does not delay proofs."""
        async with self._searching:  # one at a time, because each thread competes for the interpreter lock
            return await asyncio.to_thread(search)

    async def _changed(
        self,
        operation: IdentityOperation,
        asked_with: Callable[[SealedCredentials, SigningKeys], Asked],
        parameters: Shape,
        act: Act,
    ) -> Done:
        """Run an operation on the newest identity store, and store its change; raises ServiceError.

        The caller is authenticated and authorized again, because its permissions may have changed since the first
        check.
        """

        def change() -> Done:
            with self._change(Witness(self._trail.trail, act)) as register:
                asked = replace(asked_with(register, SigningKeys(register)), stored=register.stored)
                done = operation.run(asked, parameters)
                if done.stored is not None:
                    require_room(asked.index, asked.stored, done.stored, asked.signer.account)
                    register.store(done.stored)
                return done

        async with self._changing:
            done = await asyncio.to_thread(change)
        await self._credentials.catch_up()
        return done

    def _claim(self, signed: AuthenticationRequest, service: str, now: int) -> Claimed:
        """Parse the request's signature without verifying it; raises ServiceError."""
        with _about_caller():
            return claimed(signed, self._templates[service], now)

    def _asked(
        self,
        claim: Claimed | None,
        signed: AuthenticationRequest,
        now: int,
        judged: dict[str, Mapping[str, str]],
        credentials: SealedCredentials,
        signing_keys: SigningKeys,
    ) -> Asked:
        """Authenticate the caller, and return the operation's context; raises ServiceError."""
        context = _context(signed, now)
        caller = None if claim is None else _caller(claim, signing_keys, context, now)
        index = credentials.index
        return Asked(
            stored=index.stored,
            index=index,
            caller=caller,
            context=context,
            now=now,
            new_id=credentials.new_id,
            new_key=credentials.new_key,
            judge=self._judge(caller, now, judged),
            last_uses=self._last_uses.uses,
        )

    def _judge(self, caller: Caller | None, now: int, judged: dict[str, Mapping[str, str]]) -> Judge:
        """Return a function that authorizes the caller, and saves the last resource for the audit trail."""

        def judge(
            action: str,
            resource: str,
            context: Mapping[str, Values] = _NOTHING,
            policy: CompiledPolicy | None = None,
            visitor: Principal | None = None,
        ) -> None:
            judged.clear()
            judged[resource] = {}
            request = _evaluated(caller, action, resource, context, visitor)
            if policy is None and request.resource_account != request.principal.account:
                require(ImplicitDeny(PolicyKind.KEY), request)
            attached = () if caller is None else attached_policies(caller.attached, caller.account_policies)
            identity = tuple([_compiled(text, kind) for kind, text in attached])
            # A federated principal has no account, so the role's account is charged for evaluating its trust policy.
            account = request.principal.account or request.resource_account
            decision = self._throttle.run(
                account, now, lambda budget: evaluate(request, policy, identity, budget=budget)
            )
            require(decision, request)

        return judge

    def _content(self, done: Done) -> Mapping[str, rendering.Content] | None:
        """Return the operation's result, with the credentials of its new session if it has one."""
        if done.session is None:
            return done.content
        return {"Credentials": self._temporary_credentials(done.session), **(done.content or {})}

    def _temporary_credentials(self, session: StsSession) -> dict[str, rendering.Content]:
        return {
            "AccessKeyId": session.key.id,
            "SecretAccessKey": session.key.secret.decode(),
            "SessionToken": self._credentials.token(session),
            "Expiration": iso_time(session.expires),
        }


async def _not_fetched(_: str) -> bool:
    return False


def _require_form_alone(signed: AuthenticationRequest) -> None:
    """Raise ServiceError if the request has a query string or an X-Amz-Target header.

    Query parameters might be meant to restrict the request. With a target, the signature would be valid for KMS.
    """
    if signed.query:
        raise decoding.invalid("Send parameters in the request body, not in the query string.")
    if _TARGET in headers_of(signed.names).places:
        raise ServiceError("InvalidAction", "STS and IAM requests must not have an X-Amz-Target header.")


def _refuse_denied(operation: IdentityOperation, asked: Asked, parameters: Shape) -> None:
    """Raise ServiceError AccessDenied for an unauthorized caller before the identity store is locked.

    Otherwise anyone with an access key could delay changes by others. Other errors are ignored, because they may come
    from an outdated version of the store.
    """
    try:
        operation.run(asked, parameters)
    except ServiceError as error:
        if rendering.error_name(error.code) == _DENIED:
            raise


@contextmanager
def _about_caller() -> Iterator[None]:
    """Convert the codes of authentication errors to their names in the query protocol."""
    try:
        yield
    except ServiceError as error:
        raise ServiceError(rendering.caller_error_name(error.code), error.message) from None


def _caller(claim: Claimed, signing_keys: SigningKeys, connection: Mapping[str, Values], now: int) -> Caller:
    """Verify the signature and return the caller; raises ServiceError."""
    authorization = claim.template.authorization
    with _about_caller():
        credential = signing_keys.signer(claim, now)
    holder = credential.holder
    context: dict[str, Values] = {**connection, **holder.context}
    context["aws:requestedregion"] = _GLOBAL if authorization.region == _NO_REGION else authorization.region
    if credential.second_factor is not None:
        context["aws:multifactorauthage"] = str(max(0, now - credential.second_factor) // 1000)
    context |= of_principal(caller_of(holder.principal, holder.attached))
    return Caller(
        principal=holder.principal,
        account=holder.account,
        access_key_id=credential.access_key_id,
        attached=holder.attached,
        account_policies=holder.account_policies,
        context=context,
        session=credential.session,
    )


def _evaluated(
    caller: Caller | None, action: str, resource: str, context: Mapping[str, Values], visitor: Principal | None
) -> EvaluationRequest:
    """Return the request for policy evaluation; raises ServiceError AccessDenied if there is no principal."""
    values: dict[str, Values] = {**context}
    if caller is not None:
        visitor, values = caller_of(caller.principal, caller.attached), {**caller.context, **context}
    if visitor is None:
        raise ServiceError("AccessDenied", f"The request for {action} must be signed")
    return EvaluationRequest(
        principal=visitor,
        action=action,
        resource=resource,
        resource_account=AccountId(resource.split(":")[4] if ":" in resource else visitor.account),
        context=values,
    )


def _context(signed: AuthenticationRequest, now: int) -> dict[str, Values]:
    """Return the condition keys that derive from the connection and the time; raises ServiceError."""
    headers = headers_of(signed.names)
    agent = headers.read((*headers.each_once(signed.values), None))[_USER_AGENT]
    return {**of_connection(signed.source, agent, secure=signed.secure), **of_time(now)}


def _standing(action: str, asked: Asked, service: OperatorId) -> StandingClaims:
    """Return the caller, source and action for the audit trail. An unsigned request's caller is added later."""
    caller = asked.caller
    if caller is None:
        return StandingClaims("", "", "", action, service, _texts(asked.context))
    region = str(caller.context["aws:requestedregion"])
    return StandingClaims(
        caller.principal, caller.account, region, action, service, _texts(caller.context), attached=caller.attached
    )


def _texts(context: Mapping[str, Values]) -> dict[str, str]:
    return {name: value for name, value in context.items() if isinstance(value, str)}


def _of_session(act: Act, session: StsSession, events: Iterable[TrailEvent]) -> Act:
    """Return the audit event for a new session. For an unsigned request, the caller is the token's subject."""
    standing = act.standing
    if not standing.principal:
        standing = replace(standing, principal=session.origin, account=session.arn.split(":")[4])
    return replace(act, standing=standing, concerned={event.resource: event.details for event in events})


def _version(form: decoding.Form) -> str:
    return decoding.VERSIONS[form.service]


@lru_cache(_POLICIES)
def _compiled(policy: str, kind: PolicyKind) -> CompiledPolicy:
    return compile_policy(parse(policy, kind))
