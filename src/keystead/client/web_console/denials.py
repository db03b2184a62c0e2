"""The commands that explain a denied request, given its audit event."""

from collections.abc import Iterator, Mapping, Sequence
from typing import Any, Final, cast

import msgspec

from keystead.core.operations.table import OPERATIONS
from keystead.core.policy.request import ANY_KEY_WILDCARD, WILDCARD_FOR_MULTI_REGION_KEY_IDS
from keystead.core.protocols.aws_json.extension import BATCH_OPERATIONS
from keystead.host.advice import format_remote_command
from keystead.host.arguments import format_pair

_MAX_COMMANDS: Final = 10
"""A batch can have hundreds of encryption contexts."""
_EXTENSION_PREFIX: Final = "Keystead."


class _Identity(msgspec.Struct, frozen=True, rename="camel"):
    arn: str = ""
    invoked_by: str = ""


class _Resource(msgspec.Struct, frozen=True):
    arn: str = msgspec.field(name="ARN")


class _Parameters(msgspec.Struct, frozen=True, rename="camel"):
    encryption_context: Mapping[str, str] = {}
    encryption_contexts: Sequence[Mapping[str, str]] = ()
    source_encryption_context: Mapping[str, str] = {}
    destination_encryption_context: Mapping[str, str] = {}
    tags: Sequence[object] = ()
    omitted: Sequence[str] = ()
    """The parameters that were too long to be recorded."""
    multi_region: bool = False


class DeniedEvent(msgspec.Struct, frozen=True, rename="camel"):
    """The members of a CloudTrail event on which policies decide."""

    event_name: str
    user_identity: _Identity
    aws_region: str
    source_ip: str = msgspec.field(name="sourceIPAddress", default="")
    resources: Sequence[_Resource] = ()
    request_parameters: _Parameters = _Parameters()


class Explanation(msgspec.Struct, frozen=True):
    """Command lines for a shell, and the sentence that introduces them."""

    remark: str
    commands: Sequence[str] = ()


class _Check(msgspec.Struct, frozen=True):
    """One permission that a request has needed."""

    action: str
    key: str
    context: Mapping[str, str]


def explain_denial(event: DeniedEvent) -> Explanation:
    """Return one command for each permission that the request needed, or say why no command repeats its check."""
    checks = list(_list_checks(event))
    if not checks or not event.user_identity.arn:
        return Explanation("The event does not say which permission the caller lacked.")
    if not all(_can_be_typed(check.context) for check in checks):
        return Explanation("No command can repeat the check, because of the characters in the encryption context.")
    commands = list(dict.fromkeys(_format_command(event, check) for check in checks))
    if event.event_name.endswith("Alias"):  # policy explain evaluates only the key, and not the name
        commands.append(format_remote_command("access", "list"))
    remark = "Your administrator can see on the host what today's policies say."
    if len(commands) > 1:
        remark += f" The request needed {len(commands)} checks, and one refusal is enough."
    if len(commands) > _MAX_COMMANDS:
        remark += f" These are the first {_MAX_COMMANDS}."
    return Explanation(remark, commands[:_MAX_COMMANDS])


def _list_checks(event: DeniedEvent) -> Iterator[_Check]:
    keys = [resource.arn for resource in event.resources] or [""]
    parameters = event.request_parameters
    if event.event_name == "ReEncrypt":
        yield _Check("kms:ReEncryptFrom", keys[0], parameters.source_encryption_context)
        yield _Check("kms:ReEncryptTo", keys[-1], parameters.destination_encryption_context)
        return
    contexts = parameters.encryption_contexts or [parameters.encryption_context]
    for action in _list_actions(event.event_name):
        yield from (_Check(action, key, context) for key in keys for context in contexts)
    if event.event_name == "CreateKey" and (parameters.tags or "tags" in parameters.omitted):
        yield _Check("kms:TagResource", ANY_KEY_WILDCARD, {})
        if parameters.multi_region:
            yield _Check("kms:TagResource", WILDCARD_FOR_MULTI_REGION_KEY_IDS, {})


def _list_actions(operation: str) -> list[str]:
    """Return the actions that authorize an operation; none if they depend on what only the request had."""
    if operation in BATCH_OPERATIONS:
        operation = operation.removeprefix(_EXTENSION_PREFIX).removesuffix("Batch")
    if operation not in OPERATIONS or operation == "RetireGrant" or "KmipObject" in operation:
        return []
    if "." not in operation:
        return [f"kms:{operation}"]
    row = OPERATIONS[operation]
    # The other extensions need the same actions for every request.
    return [row.first_action] if row.first_action else [needed.action for needed in row.permissions(cast("Any", None))]


def _can_be_typed(context: Mapping[str, str]) -> bool:
    """Whether the page can show these pairs as they are. They are pasted into a root shell."""
    return all(name and "=" not in name and (name + value).isprintable() for name, value in context.items())


def _format_command(event: DeniedEvent, check: _Check) -> str:
    words = ["--was-denied", "--principal", event.user_identity.arn, "--action", check.action]
    if check.key:
        words += ["--key", check.key, "--region", event.aws_region]
    conditions = {"aws:SourceIp": event.source_ip, "kms:ViaService": event.user_identity.invoked_by}
    pairs = [
        *(f"--condition {format_pair(name, value)}" for name, value in conditions.items() if value),
        *(f"--encryption-context {format_pair(name, value)}" for name, value in check.context.items()),
    ]
    return " ".join([format_remote_command("policy", "explain", *words), *pairs])
