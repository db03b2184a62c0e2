"""Handles the STS and IAM requests that identity services forward unchanged.

The identity service makes no decisions. This module verifies the client's signature over the body, parses the body,
evaluates the caller's policies, runs the operation, stores any change and renders the response.
"""

import asyncio
import re
from collections import Counter
from collections.abc import Awaitable, Callable, Iterable, Iterator, Mapping
from contextlib import AbstractContextManager, contextmanager
from functools import partial
from http import HTTPStatus
from types import MappingProxyType
from typing import Final

from msgspec.structs import replace

from keystead.core.audit.identity_events import IdentityAuditEvent
from keystead.core.failures import FailureCode
from keystead.core.identities.caller import build_caller_principal, list_attached_policies
from keystead.core.identities.last_used import LastUseTracker
from keystead.core.identities.operations import table
from keystead.core.identities.operations.operation import (
    AuditDetails,
    Authorizer,
    Caller,
    IamRequestContext,
    IamResult,
    IdentityOperation,
)
from keystead.core.identities.operations.session_token import GET_SESSION_TOKEN
from keystead.core.identities.request_quotas import (
    AUDITED_DENIALS_QUOTA,
    USER_SESSIONS_QUOTA,
    RequestLimiter,
    RequestQuotaMeter,
)
from keystead.core.identities.session import StsSession, describe_access_keys, format_iso_time
from keystead.core.identities.size_quotas import check_size_quota
from keystead.core.identities.store_reports import CONFIRMED_WITHIN_PARAMETER, UNCONFIRMED_MEMBER
from keystead.core.identities.web_tokens import RejectedToken, UnknownIssuerKey
from keystead.core.policy.budget import EvaluationThrottle
from keystead.core.policy.compiled import CompiledPolicy, compile_policy, estimate_cached_policy_bytes
from keystead.core.policy.condition_keys import ConditionValue
from keystead.core.policy.decision import ImplicitDeny, require_allowed
from keystead.core.policy.document import PolicyKind, parse_policy
from keystead.core.policy.evaluation import evaluate
from keystead.core.policy.principals import Principal
from keystead.core.policy.request import EvaluationRequest, get_principal_conditions, get_time_conditions
from keystead.core.ports import Randomness
from keystead.core.protocols.authentication import (
    CUT_OFF_MESSAGE,
    OUTDATED_STORE_MESSAGE,
    UNWRITABLE_TRAIL_MESSAGE,
    AuthenticationRequest,
    IdentityRequest,
    IdentityResponse,
)
from keystead.core.protocols.aws_json.model import Shape
from keystead.core.protocols.aws_query import decoding, rendering
from keystead.core.protocols.proof import CallerClaims
from keystead.core.protocols.rpc_cbor.paths import PATH_HEADER
from keystead.core.protocols.sigv4.canonical import index_header_names
from keystead.core.protocols.sigv4.verification import RequestTemplateCache, UnverifiedRequest, parse_signed_request
from keystead.core.request_ids import RequestIdGenerator, format_request_id
from keystead.errors import (
    ConflictError,
    FormatError,
    NotWrittenDown,
    PeerUnavailable,
    RepositoryError,
    ServiceError,
)
from keystead.identifiers import AccountId, OperatorId, Region
from keystead.primitives.cache import cache_results
from keystead.primitives.digest import sha256
from keystead.services.authentication.audit_trail import AuditEventQueue, ChangeRecorder, IdentityAuditTrail
from keystead.services.authentication.authenticator import (
    AUTHENTIC_VERDICT,
    SignatureVerifier,
    build_connection_conditions,
)
from keystead.services.authentication.credentials import CredentialStore
from keystead.services.authentication.token_rejections import TokenRejectionRecorder

_IAM_SIGNING_REGION: Final = Region("us-east-1")
"""The region for which clients sign IAM requests, wherever they are."""
_JAVA_SDK_GLOBAL_REGION: Final = Region("aws-global")
"""The region for which the AWS SDK for Java signs requests to global services."""
_ACCESS_DENIED_CODE: Final = "AccessDenied"
_EMPTY_CONDITION_CONTEXT: Final[Mapping[str, ConditionValue]] = MappingProxyType({})
_MAX_AUDITED_ARN_CHARACTERS: Final = 200
"""The ARN in a denied request is truncated in the audit trail, because the caller can choose it freely."""
_MILLISECONDS_PATTERN: Final = re.compile(r"[0-9]{1,9}")
_TARGET_HEADERS: Final = frozenset({"x-amz-target", PATH_HEADER})
_USER_AGENT_POSITION_IN_HEADERS: Final = -1
"""The position of the User-Agent value among the headers that signature verification extracts."""


class _StoreMayBeOutdated(ServiceError):
    """This host refuses a request that another host may serve."""

    def __init__(self, message: str, reason: FailureCode) -> None:
        super().__init__("ServiceUnavailable", message)
        self.reason = reason


class IdentityRequestHandler:
    """Handles STS and IAM requests. Owned by one event loop; changes run one at a time on a worker thread."""

    def __init__(  # noqa: PLR0913, the last three have defaults
        self,
        credentials: CredentialStore,
        verifier: SignatureVerifier,
        regions: frozenset[Region],
        lock_store: Callable[[ChangeRecorder], AbstractContextManager[CredentialStore]],
        trail: IdentityAuditTrail,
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
        self._verifier = verifier
        self._templates = {
            decoding.STS_SERVICE_NAME: RequestTemplateCache(
                frozenset({*regions, _JAVA_SDK_GLOBAL_REGION}), decoding.STS_SERVICE_NAME, b"GET"
            ),
            decoding.IAM_SERVICE_NAME: RequestTemplateCache(
                frozenset({*regions, _IAM_SIGNING_REGION, _JAVA_SDK_GLOBAL_REGION}), decoding.IAM_SERVICE_NAME, b"GET"
            ),
        }
        self._lock_store = lock_store
        self._change_lock = asyncio.Lock()
        self._worker_lock = asyncio.Lock()
        self._trail = AuditEventQueue(trail)
        self._token_rejections = TokenRejectionRecorder(self._trail)
        self._request_ids = RequestIdGenerator(randomness)
        self._report = report
        self._operations = operations
        self._throttle = EvaluationThrottle()
        self._limiter = limiter or RequestLimiter({}, lambda: 0.0)
        self._last_uses = last_uses or LastUseTracker()
        self.verdict_counts: Counter[str] = Counter()
        """Number of requests since startup, by result: ``AUTHENTIC_VERDICT`` or the error code."""
        self.refresh_issuer_keys: Callable[[str], Awaitable[bool]] = _skip_key_refresh
        """Fetches the keys of the identity provider with this URL, and returns whether they may have changed."""
        self.is_cut_off: Callable[[], bool] = lambda: False
        """Returns whether this host would not learn of other hosts' changes, so that it must refuse every request."""
        self.list_unconfirmed_services: Callable[[float], list[str]] = lambda _: []
        """Returns the services that may lack a change that was stored this many seconds ago."""

    async def handle(self, request: IdentityRequest, now: int) -> IdentityResponse:
        """Return the response; ``now`` is in milliseconds. Raises FormatError if the body does not match its digest."""
        if sha256(request.body) != request.signed.body_digest:
            raise FormatError("the digest does not match the request body")
        request_id = self._request_ids.generate()
        text_id, service = format_request_id(request_id).decode(), decoding.STS_SERVICE_NAME
        reason = ""
        try:
            form = decoding.decode(request.body or request.signed.query)
            service = form.service
            _reject_ambiguous_request(request)
            await self._credentials.load_newest()
            self._require_current_store()
            quota_charge = RequestQuotaMeter(self._limiter)
            form, confirmed_within = _take_confirmation_parameter(form)
            result = await self._run_operation_with_jwks_retry(form, request.signed, request_id, now, quota_charge)
            if confirmed_within is not None:
                unconfirmed = self.list_unconfirmed_services(confirmed_within)
                result = replace(result, content={**(result.content or {}), UNCONFIRMED_MEMBER: unconfirmed})
            body = rendering.render_response(service, form.action, self._render_result(result), text_id)
            quota_charge.count_response_bytes(len(body))
            self.verdict_counts[AUTHENTIC_VERDICT] += 1
            return IdentityResponse(request.number, HTTPStatus.OK.value, request_id, body)
        except _StoreMayBeOutdated as error:
            name, message, reason = error.code, error.message, error.reason
        except ServiceError as error:
            name, message = rendering.translate_error_code(error.code), error.message
        except NotWrittenDown as error:
            self._report(text_id, type(error).__name__)
            name, message, reason = "ServiceUnavailable", UNWRITABLE_TRAIL_MESSAGE, FailureCode.TRAIL_UNWRITABLE
        except ConflictError, RepositoryError:  # another host won the race, or the database is unavailable
            name, message = "ServiceUnavailable", "The identity store cannot be changed at the moment. Try again."
        except Exception as error:  # noqa: BLE001 - the client always gets a response, which reveals no details
            self._report(text_id, type(error).__name__)
            name, message = rendering.translate_error_code(""), None
        self.verdict_counts[name] += 1
        body = rendering.render_error(service, name, message, text_id, str(reason))
        return IdentityResponse(request.number, rendering.get_error_status(name), request_id, body)

    def _require_current_store(self) -> None:
        # Stops credentials that another host has revoked from reading identities and getting sessions here.
        if self._credentials.is_outdated:
            raise _StoreMayBeOutdated(OUTDATED_STORE_MESSAGE, FailureCode.USERS_OUTDATED)
        if self.is_cut_off():
            raise _StoreMayBeOutdated(CUT_OFF_MESSAGE, FailureCode.CUT_OFF)

    async def _run_operation_with_jwks_retry(
        self,
        form: decoding.DecodedQueryRequest,
        signed: AuthenticationRequest,
        request_id: bytes,
        now: int,
        quota_charge: RequestQuotaMeter,
    ) -> IamResult:
        """Run the operation, and retry once after fetching an identity provider's new keys; raises ServiceError."""
        try:
            return await self._run_operation(form, signed, request_id, now, quota_charge)
        except UnknownIssuerKey as error:
            try:
                if not await self.refresh_issuer_keys(error.issuer):
                    raise
            except PeerUnavailable:
                raise ServiceError(
                    "IDPCommunicationError", "The keys of the identity provider cannot be fetched."
                ) from None
        await self._credentials.load_newest()
        return await self._run_operation(form, signed, request_id, now, quota_charge)

    async def _run_operation(
        self,
        form: decoding.DecodedQueryRequest,
        signed: AuthenticationRequest,
        request_id: bytes,
        now: int,
        quota_charge: RequestQuotaMeter,
    ) -> IamResult:
        """Authenticate the caller and run the operation; raises ServiceError.

        Changes, new sessions, denials and failed changes are written to the audit trail.
        """
        operation = self._operations.get((form.service, form.action))
        if operation is None:
            raise ServiceError(
                "InvalidAction", f"Could not find operation {form.action} for version {_get_api_version(form)}"
            )
        claim = self._parse_signature(signed, form.service, now) if operation.is_signed else None
        last_resource: dict[str, Mapping[str, str]] = {}
        build_context = partial(self._build_context, claim, signed, now, last_resource)
        with self._audit_rejection(claim, signed, form.action):
            request_context = build_context(self._credentials, self._verifier)
        event = IdentityAuditEvent(
            request_id,
            _describe_caller_for_audit(f"{form.service}:{form.action}", request_context, self._trail.operator),
            last_resource,
        )
        self._charge_quota_and_record_last_use(operation, request_context, quota_charge)
        try:
            parameters = decoding.convert_parameters(form, operation.parameters)
            if operation.mutates:
                await self._run_on_worker(partial(_precheck_authorization, operation, request_context, parameters))
                return await self._run_mutation(operation, build_context, parameters, event)
            run = partial(operation.run, request_context, parameters)
            result = await self._run_on_worker(run) if form.service == decoding.IAM_SERVICE_NAME else run()
        except RejectedToken as rejection:
            role = str(form.parameters["RoleArn"])[:_MAX_AUDITED_ARN_CHARACTERS]
            await self._token_rejections.record(event, role, rejection, now)
            raise
        except ServiceError as error:
            code = rendering.translate_error_code(error.code)
            # Anonymous requests are not recorded, because they could fill a disk.
            if request_context.caller is not None and (operation.mutates or code == _ACCESS_DENIED_CODE):
                await self._record_failed_request(replace(event, code=code), request_context.caller)
            raise
        if result.session is not None:
            if operation is GET_SESSION_TOKEN:
                self._limiter.admit(USER_SESSIONS_QUOTA, result.session.unique_id)
            # Unsigned requests are charged to the role's account only on success, or anyone could use up its quota.
            quota_charge.count_request(
                operation.service, result.session.arn.split(":")[4], mutates=False, is_root=False
            )
            await self._trail.record(_build_session_event(event, result.session, result.events))
        return result

    @contextmanager
    def _audit_rejection(
        self, claim: UnverifiedRequest | None, signed: AuthenticationRequest, action: str
    ) -> Iterator[None]:
        try:
            yield
        except ServiceError:
            if claim is not None:
                self._verifier.audit_rejected_request(claim, signed, action)
            raise

    def _charge_quota_and_record_last_use(
        self, operation: IdentityOperation, request_context: IamRequestContext, quota_charge: RequestQuotaMeter
    ) -> None:
        """Charge a signed request to its quota, and record its credential's last use; raises ServiceError."""
        caller = request_context.caller
        if caller is not None:
            region = str(caller.context["aws:requestedregion"])
            self._last_uses.record(caller.access_key_id, caller.session, operation.service, region, request_context.now)
            quota_charge.count_request(
                operation.service,
                caller.account,
                mutates=operation.mutates,
                is_root=caller.attached is None,
                store_bytes=sum(request_context.index.account_bytes.values()) if operation.mutates else 0,
            )

    async def _record_failed_request(self, event: IdentityAuditEvent, caller: Caller) -> None:
        """Write a denied or failed request to the audit trail.

        Raises NotWrittenDown if the write fails, so that a caller never learns of a denial that is not in the audit
        trail. Raises ServiceError with the code Throttling if too many of the caller's requests have failed recently.
        """
        # The quota is per unique id of the user or role, not per session, because callers can create any number of
        # session names.
        principal = caller.account if caller.attached is None else caller.attached.unique_id
        self._limiter.admit(AUDITED_DENIALS_QUOTA, principal)
        concerned = {name[:_MAX_AUDITED_ARN_CHARACTERS]: details for name, details in event.concerned.items()}
        await self._trail.record(replace(event, concerned=concerned))

    async def _run_on_worker[T](self, search: Callable[[], T]) -> T:
        """Run an IAM operation on a worker thread.

        The operation may scan the whole identity store, which would delay KMS requests if it ran on the event loop.
        """
        async with self._worker_lock:  # one at a time, because each thread competes for the interpreter lock
            return await asyncio.to_thread(search)

    async def _run_mutation(
        self,
        operation: IdentityOperation,
        build_context: Callable[[CredentialStore, SignatureVerifier], IamRequestContext],
        parameters: Shape,
        event: IdentityAuditEvent,
    ) -> IamResult:
        """Run an operation on the newest identity store, and store its change; raises ServiceError.

        The caller is authenticated and authorized again, because its permissions may have changed since the first
        check.
        """

        def change() -> IamResult:
            with self._lock_store(ChangeRecorder(self._trail.trail, event)) as locked:
                request_context = replace(build_context(locked, SignatureVerifier(locked)), store=locked.current)
                result = operation.run(request_context, parameters)
                if result.updated_store is not None:
                    check_size_quota(
                        request_context.index,
                        request_context.store,
                        result.updated_store,
                        request_context.authenticated_caller.account,
                    )
                    locked.save_new_version(result.updated_store)
                return result

        async with self._change_lock:
            result = await asyncio.to_thread(change)
        await self._credentials.load_newest()
        return result

    def _parse_signature(self, signed: AuthenticationRequest, service: str, now: int) -> UnverifiedRequest:
        """Parse the request's signature without verifying it; raises ServiceError."""
        with _translate_authentication_errors():
            return parse_signed_request(signed, self._templates[service], now)

    def _build_context(
        self,
        claim: UnverifiedRequest | None,
        signed: AuthenticationRequest,
        now: int,
        last_resource: dict[str, Mapping[str, str]],
        credentials: CredentialStore,
        verifier: SignatureVerifier,
    ) -> IamRequestContext:
        """Authenticate the caller, and return the operation's context; raises ServiceError."""
        context = _build_condition_values(signed, now)
        caller = None if claim is None else _authenticate_caller(claim, verifier, context, now)
        index = credentials.identity_index
        return IamRequestContext(
            store=index.stored,
            index=index,
            caller=caller,
            condition_values=context,
            now=now,
            generate_id=credentials.generate_id,
            generate_access_key=credentials.generate_access_key,
            authorize=self._create_authorizer(caller, now, last_resource),
            last_uses=self._last_uses.uses,
        )

    def _create_authorizer(
        self, caller: Caller | None, now: int, last_resource: dict[str, Mapping[str, str]]
    ) -> Authorizer:
        """Return a function that authorizes the caller for an action on a resource.

        Each call of that function stores its resource in ``last_resource``, so that the audit event can name it.
        """

        def authorize(
            action: str,
            resource: str,
            context: Mapping[str, ConditionValue] = _EMPTY_CONDITION_CONTEXT,
            policy: CompiledPolicy | None = None,
            federated_principal: Principal | None = None,
        ) -> None:
            last_resource.clear()
            last_resource[resource] = {}
            request = _build_evaluation_request(caller, action, resource, context, federated_principal)
            if policy is None and request.resource_account != request.principal.account:
                require_allowed(ImplicitDeny(PolicyKind.KEY), request)
            attached = () if caller is None else list_attached_policies(caller.attached, caller.account_policies)
            identity = tuple([_compile_policy_cached(text, kind) for kind, text in attached])
            # A federated principal has no account, so the role's account is charged for evaluating its trust policy.
            account = request.principal.account or request.resource_account
            decision = self._throttle.run(
                account, now, lambda budget: evaluate(request, policy, identity, budget=budget)
            )
            require_allowed(decision, request)

        return authorize

    def _render_result(self, result: IamResult) -> Mapping[str, rendering.ResponseContent] | None:
        """Return the content of the response. If the operation created a session, add the temporary credentials."""
        if result.session is None:
            return result.content
        return {"Credentials": self._render_credentials(result.session), **(result.content or {})}

    def _render_credentials(self, session: StsSession) -> dict[str, rendering.ResponseContent]:
        return {
            "AccessKeyId": session.key.id,
            "SecretAccessKey": session.key.secret.decode(),
            "SessionToken": self._credentials.create_session_token(session),
            "Expiration": format_iso_time(session.expires),
        }


async def _skip_key_refresh(_: str) -> bool:
    return False


def _take_confirmation_parameter(
    form: decoding.DecodedQueryRequest,
) -> tuple[decoding.DecodedQueryRequest, float | None]:
    """Split off the age of a change, in seconds, about which a caller asks. A misplaced one stays, and is rejected."""
    parameters = dict(form.parameters)
    age = parameters.pop(CONFIRMED_WITHIN_PARAMETER, None)
    if form.action in {"GetUser", "GetRole"} and isinstance(age, str) and _MILLISECONDS_PATTERN.fullmatch(age):
        return replace(form, parameters=parameters), int(age) / 1000
    return form, None


def _reject_ambiguous_request(request: IdentityRequest) -> None:
    """Raise ServiceError if the request has both a query string and a body, or an X-Amz-Target header.

    Next to a body, the query parameters would be ignored, although the client might rely on them to restrict the
    request. With an X-Amz-Target header or a path, the signed request could also pass as a KMS request.
    """
    signed = request.signed
    if signed.query and request.body:
        raise decoding.build_validation_error("Send parameters in the request body, not in the query string.")
    if not _TARGET_HEADERS.isdisjoint(index_header_names(signed.names).indexes):
        raise ServiceError("InvalidAction", "STS and IAM requests must not have an X-Amz-Target header.")


def _precheck_authorization(
    operation: IdentityOperation, request_context: IamRequestContext, parameters: Shape
) -> None:
    """Raise ServiceError for a caller who may not make the change, before the identity store is locked.

    Otherwise anyone with an access key could delay changes by others. Other errors are ignored, because they may come
    from an outdated version of the store.
    """
    try:
        operation.run(request_context, parameters)
    except ServiceError as error:
        if rendering.translate_error_code(error.code) in (_ACCESS_DENIED_CODE, "InvalidClientTokenId"):
            raise


@contextmanager
def _translate_authentication_errors() -> Iterator[None]:
    """Convert the codes of authentication errors to their names in the query protocol."""
    try:
        yield
    except ServiceError as error:
        raise ServiceError(rendering.translate_authentication_error_code(error.code), error.message) from None


def _authenticate_caller(
    claim: UnverifiedRequest, verifier: SignatureVerifier, connection: Mapping[str, ConditionValue], now: int
) -> Caller:
    """Verify the signature and return the caller; raises ServiceError."""
    authorization = claim.template.authorization
    with _translate_authentication_errors():
        credential = verifier.verify_request(claim, now)
    holder = credential.holder
    context: dict[str, ConditionValue] = {**connection, **holder.context}
    context["aws:requestedregion"] = (
        _IAM_SIGNING_REGION if authorization.region == _JAVA_SDK_GLOBAL_REGION else authorization.region
    )
    if credential.mfa_time is not None:
        context["aws:multifactorauthage"] = str(max(0, now - credential.mfa_time) // 1000)
    context |= get_principal_conditions(build_caller_principal(holder.principal, holder.attached, holder.context))
    return Caller(
        principal=holder.principal,
        account=holder.account,
        access_key_id=credential.access_key_id,
        attached=holder.attached,
        account_policies=holder.account_policies,
        context=context,
        session=credential.session,
    )


def _build_evaluation_request(
    caller: Caller | None,
    action: str,
    resource: str,
    context: Mapping[str, ConditionValue],
    federated_principal: Principal | None,
) -> EvaluationRequest:
    """Return the request for policy evaluation; raises ServiceError AccessDenied if there is no principal."""
    values: dict[str, ConditionValue] = {**context}
    if caller is not None:
        federated_principal, values = (
            build_caller_principal(caller.principal, caller.attached, caller.context),
            {**caller.context, **context},
        )
    if federated_principal is None:
        raise ServiceError("AccessDenied", f"The request for {action} must be signed")
    return EvaluationRequest(
        principal=federated_principal,
        action=action,
        resource=resource,
        resource_account=AccountId(resource.split(":")[4] if ":" in resource else federated_principal.account),
        context=values,
    )


def _build_condition_values(signed: AuthenticationRequest, now: int) -> dict[str, ConditionValue]:
    """Return the condition keys that derive from the connection and the time; raises ServiceError."""
    headers = index_header_names(signed.names)
    agent = headers.extract((*headers.merge_repeated(signed.values), None))[_USER_AGENT_POSITION_IN_HEADERS]
    return {**build_connection_conditions(signed.source, agent, secure=signed.secure), **get_time_conditions(now)}


def _describe_caller_for_audit(action: str, request_context: IamRequestContext, service: OperatorId) -> CallerClaims:
    """Return the caller, source and action for the audit trail. An unsigned request's caller is added later."""
    caller = request_context.caller
    if caller is None:
        return CallerClaims("", "", "", action, service, _select_string_values(request_context.condition_values))
    region = str(caller.context["aws:requestedregion"])
    return CallerClaims(
        caller.principal,
        caller.account,
        region,
        action,
        service,
        _select_string_values(caller.context) | describe_access_keys(caller.access_key_id, caller.session),
        attached=caller.attached,
    )


def _select_string_values(context: Mapping[str, ConditionValue]) -> dict[str, str]:
    return {name: value for name, value in context.items() if isinstance(value, str)}


def _build_session_event(
    event: IdentityAuditEvent, session: StsSession, events: Iterable[AuditDetails]
) -> IdentityAuditEvent:
    """Return the audit event for a new STS session.

    AssumeRoleWithWebIdentity requests are unsigned, so the web identity token's subject is recorded as the caller.
    """
    claims = event.standing
    if not claims.principal:
        claims = replace(claims, principal=session.origin, account=session.arn.split(":")[4])
    return replace(event, standing=claims, concerned={event.resource: event.details for event in events})


def _get_api_version(form: decoding.DecodedQueryRequest) -> str:
    return decoding.API_VERSIONS[form.service]


@cache_results("policies", estimate_cached_policy_bytes)
def _compile_policy_cached(policy: str, kind: PolicyKind) -> CompiledPolicy:
    return compile_policy(parse_policy(policy, kind))
