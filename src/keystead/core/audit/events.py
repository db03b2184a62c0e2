"""Converts audit records to AWS CloudTrail events with the same field names. Omits unrecorded fields."""

from collections.abc import Mapping
from datetime import UTC, datetime
from typing import Final

import msgspec
from msgspec import UNSET, UnsetType, field
from msgspec.structs import replace

from keystead.core.audit.accounts import PRINCIPAL_ID_CONDITION_KEY
from keystead.core.audit.blocks import (
    APPROVERS_CONTEXT_KEY,
    PARAMETERS_CONTEXT_KEY,
    QUORUM_PRINCIPAL,
    RESULTS_CONTEXT_KEY,
)
from keystead.core.audit.identity_events import CLI_ACTION_PREFIX, IDENTITY_STORE_RESOURCE, OS_USER_NAME_PREFIX
from keystead.core.audit.parameters import decode_parameters
from keystead.core.audit.reading import AuditEntry
from keystead.core.operations.table import OPERATIONS
from keystead.core.printable import escape_unprintable
from keystead.core.protocols.aws_json.extension import BATCH_OPERATIONS
from keystead.core.protocols.proof import (
    ACCESS_KEY_CONTEXT_KEY,
    ORIGINAL_CALLER_CONTEXT_KEY,
    VIA_SERVICE_CONDITION_KEY,
    CallerClaims,
)
from keystead.core.request_ids import derive_event_id, format_request_id

_EVENT_VERSION: Final = "1.11"
"""The CloudTrail event version that has these fields."""
KMS_EVENT_SOURCE: Final = "kms.amazonaws.com"
KEY_RESOURCE_TYPE: Final = "AWS::KMS::Key"
_RESOURCE_TYPES: Final = {
    "policy": "AWS::IAM::ManagedPolicy",
    "role": "AWS::IAM::Role",
    "root": "AWS::Organizations::Account",
    "user": "AWS::IAM::User",
}
"""CloudTrail resource types of identities, by the resource type in their ARNs."""
_EVENT_SOURCES: Final = {
    "": KMS_EVENT_SOURCE,
    "iam": "iam.amazonaws.com",
    "kms": KMS_EVENT_SOURCE,
    "s3": "s3.amazonaws.com",
    "sts": "sts.amazonaws.com",
    CLI_ACTION_PREFIX: CLI_ACTION_PREFIX,
}
"""Event sources by the prefix of the operation."""
_REENCRYPT_CONTEXT_NAMES: Final = ("sourceEncryptionContext", "destinationEncryptionContext")
"""Names of the encryption contexts in a request with two keys."""


class SessionIssuer(msgspec.Struct, frozen=True, rename="camel"):
    """The IAM role that issued a session."""

    principal_id: str
    arn: str
    account_id: str
    user_name: str
    type: str = "Role"


class SessionAttributes(msgspec.Struct, frozen=True, rename="camel"):
    """How the session was authenticated."""

    creation_date: str
    mfa_authenticated: str


class WebIdFederationData(msgspec.Struct, frozen=True, rename="camel"):
    """The identity provider whose token was exchanged for the session, and the subject of that token."""

    federated_provider: str
    attributes: Mapping[str, str]


class SessionContext(msgspec.Struct, frozen=True, rename="camel"):
    """The session of the request."""

    attributes: SessionAttributes
    session_issuer: SessionIssuer | UnsetType = UNSET
    web_id_federation_data: WebIdFederationData | UnsetType = UNSET
    source_identity: str | UnsetType = UNSET


class UserIdentity(msgspec.Struct, frozen=True, rename="camel"):
    """The caller, as CloudTrail's ``userIdentity`` element."""

    type: str
    principal_id: str
    arn: str | UnsetType = UNSET
    account_id: str | UnsetType = UNSET
    access_key_id: str | UnsetType = UNSET
    user_name: str | UnsetType = UNSET
    session_context: SessionContext | UnsetType = UNSET
    invoked_by: str | UnsetType = UNSET
    """The service that acted for the caller."""


class Resource(msgspec.Struct, frozen=True, rename="camel"):
    """A requested or created key, or an identity."""

    account_id: str
    arn: str = field(name="ARN")
    type: str


class AuditRecordLocation(msgspec.Struct, frozen=True, rename="camel"):
    """The position of the record in the audit trails, for which CloudTrail has no field."""

    module: str
    """The ID of the trail's writer: a module's ID, or the operator ID of an authentication service."""
    number: int | UnsetType = UNSET
    """Sequence number in the whole audit trail. Hidden from customers: it reveals other accounts' activity."""
    account_number: int | UnsetType = UNSET
    """Sequence number among the account's records."""
    identities: Mapping[str, Mapping[str, str]] | UnsetType = UNSET
    """Details of the affected identities, by ARN."""
    session_origin: str | UnsetType = UNSET
    """The identity that started this chain of sessions: ``issuer|subject`` of a web identity token, or the unique ID of
    a user or role.
    """
    approving_operators: Mapping[str, object] | UnsetType = UNSET
    """The names of the operators who approved the change, by their IDs. Hidden from customers, like ``number``."""


class AuditEvent(msgspec.Struct, frozen=True, kw_only=True, rename="camel"):
    """One audit record in the format of a CloudTrail event."""

    event_version: str = _EVENT_VERSION
    user_identity: UserIdentity
    event_time: str
    event_source: str
    event_name: str
    aws_region: str | UnsetType = UNSET
    source_ip: str | UnsetType = field(name="sourceIPAddress", default=UNSET)
    user_agent: str | UnsetType = UNSET
    error_code: str | UnsetType = UNSET
    request_parameters: Mapping[str, object] | UnsetType = UNSET
    response_elements: Mapping[str, object] | UnsetType = UNSET
    additional_event_data: AuditRecordLocation
    request_id: str = field(name="requestID")
    event_id: str = field(name="eventID")
    read_only: bool | UnsetType = UNSET
    resources: tuple[Resource, ...] | UnsetType = UNSET
    event_type: str
    management_event: bool = True
    recipient_account_id: str
    event_category: str = "Management"


def build_cloudtrail_event(entry: AuditEntry) -> AuditEvent:
    """Convert an audit entry to a CloudTrail event."""
    claims, use = entry.standing, entry.use
    service, _, name = claims.action.rpartition(":")
    if service not in _EVENT_SOURCES:  # callers can name any action, and rejected requests are recorded too
        service, name = "", claims.action
    is_service_event = service == CLI_ACTION_PREFIX or claims.principal == QUORUM_PRINCIPAL
    resources = tuple([_build_resource(arn) for arn in entry.keys if arn != IDENTITY_STORE_RESOURCE])
    identities = dict(zip(entry.keys, use.contexts, strict=False)) if service else UNSET
    approvers = decode_parameters(claims.context.get(APPROVERS_CONTEXT_KEY, "")) if entry.number else {}
    return AuditEvent(
        user_identity=replace(
            _build_user_identity(claims),
            access_key_id=claims.context.get(ACCESS_KEY_CONTEXT_KEY, UNSET),
            invoked_by=claims.context.get(VIA_SERVICE_CONDITION_KEY, UNSET),
        ),
        event_time=datetime.fromtimestamp(entry.time // 1000, UTC).strftime("%Y-%m-%dT%H:%M:%SZ"),
        event_source=_EVENT_SOURCES[service],
        event_name=name,
        aws_region=claims.region or UNSET,
        source_ip=claims.context.get("aws:sourceip", UNSET),
        user_agent=claims.context.get("aws:useragent", UNSET),
        error_code=use.code or UNSET,
        request_parameters=UNSET if service else _build_request_parameters(claims, use.contexts) or UNSET,
        response_elements=decode_parameters(claims.context.get(RESULTS_CONTEXT_KEY, "")) or UNSET,
        additional_event_data=AuditRecordLocation(
            entry.module.hex(),
            entry.number or UNSET,
            entry.account_number or UNSET,
            identities,
            claims.context.get(ORIGINAL_CALLER_CONTEXT_KEY, UNSET),
            approvers or UNSET,
        ),
        request_id=format_request_id(use.id).decode(),
        event_id=derive_event_id(use.id),
        read_only=is_read_only(claims),
        resources=resources or UNSET,
        event_type="AwsServiceEvent" if is_service_event else "AwsApiCall",
        recipient_account_id=resources[0].account_id if resources else claims.account,
    )


def is_read_only(claims: CallerClaims) -> bool | UnsetType:
    """Whether a recorded operation leaves keys unchanged; UNSET if it is no operation on keys."""
    if claims.principal == QUORUM_PRINCIPAL:
        return False
    operation = OPERATIONS.get(claims.action)
    return UNSET if operation is None else not operation.mutates


def _build_resource(arn: str) -> Resource:
    parts = arn.split(":", 5)
    account, kind = "".join(parts[4:5]), parts[-1].partition("/")[0]
    return Resource(account, arn, _RESOURCE_TYPES.get(kind, KEY_RESOURCE_TYPE))


def format_event_line(entry: AuditEntry) -> str:
    """Return an audit entry as one line of JSON, without characters that could control a terminal."""
    return escape_unprintable(msgspec.json.encode(build_cloudtrail_event(entry)).decode())


def _build_request_parameters(claims: CallerClaims, contexts: tuple[Mapping[str, str], ...]) -> dict[str, object]:
    if claims.action in BATCH_OPERATIONS:
        return {"encryptionContexts": contexts} if any(contexts) else {}
    names = _REENCRYPT_CONTEXT_NAMES if len(contexts) == len(_REENCRYPT_CONTEXT_NAMES) else ("encryptionContext",)
    parameters = decode_parameters(claims.context.get(PARAMETERS_CONTEXT_KEY, ""))
    return parameters | {name: context for name, context in zip(names, contexts, strict=False) if context}


def _build_user_identity(claims: CallerClaims) -> UserIdentity:
    arn, account, attached = claims.principal, claims.account, claims.attached
    if not arn:
        return UserIdentity("AWSAccount", claims.context.get(PRINCIPAL_ID_CONDITION_KEY, ""), account_id=account)
    if arn == QUORUM_PRINCIPAL:
        return UserIdentity("Unknown", arn, account_id=account, user_name=arn)
    if not arn.startswith("arn:"):
        # The caller is an operating system user, or is identified by a web identity token's issuer and subject.
        is_host = arn.startswith(OS_USER_NAME_PREFIX)
        name = arn.removeprefix(OS_USER_NAME_PREFIX) if is_host else arn.partition("|")[2]
        return UserIdentity("Unknown" if is_host else "WebIdentityUser", arn, user_name=name)
    if attached is None:
        return UserIdentity("Root", account, arn, account, session_context=_build_session_context(claims))
    if not attached.role:
        name = arn.rpartition("/")[2]
        return UserIdentity(
            "IAMUser", attached.unique_id, arn, account, user_name=name, session_context=_build_session_context(claims)
        )
    principal_id = claims.context.get("aws:userid", attached.unique_id)
    issuer = SessionIssuer(attached.unique_id, attached.role, account, attached.role.rpartition("/")[2])
    return UserIdentity(
        "AssumedRole", principal_id, arn, account, session_context=_build_session_context(claims, issuer)
    )


def _build_session_context(
    claims: CallerClaims, issuer: SessionIssuer | UnsetType = UNSET
) -> SessionContext | UnsetType:
    """Return the session context; UNSET if a long-term access key was used."""
    issued = claims.context.get("aws:tokenissuetime")
    if issued is None:
        return UNSET
    mfa_authenticated = claims.context.get("aws:multifactorauthpresent", "false")
    provider, _, subject = claims.context.get(ORIGINAL_CALLER_CONTEXT_KEY, "").partition("|")
    federation = WebIdFederationData(provider, {f"{provider}:sub": subject}) if subject else UNSET
    source_identity = claims.context.get("aws:sourceidentity", UNSET)
    return SessionContext(SessionAttributes(issued, mfa_authenticated), issuer, federation, source_identity)
