"""Names the way out when the service refuses a request because of a key's state or a policy.

The service's own messages cannot do that, because clients such as Terraform expect the wording of AWS KMS.
"""

import re
from contextlib import suppress
from typing import TYPE_CHECKING, Final

from keystead.errors import OperatorError, ServiceError
from keystead.host.advice import format_command

if TYPE_CHECKING:
    from keystead.client.kms_client import KmsClient

_REFUSAL_PATTERN: Final = re.compile(r"(arn:[\w:/-]+) is ([a-z ]+)\.")
_DENIAL_PATTERN: Final = re.compile(r"User: (\S+) is not authorized to perform: (\S+)(?: on resource: (\S+))?")


def suggest_explanation(message: str) -> str:
    """Return the advice for the message of an AccessDeniedException."""
    match = _DENIAL_PATTERN.match(message)
    principal, action, resource = match.groups("") if match else ("NAME", "ACTION", "")
    if action.endswith("Alias") and ":alias/" in resource:  # policy explain evaluates only keys
        command = format_command("access", "list")
        return f"you may not use this name; your administrator can see your name prefixes on the host: {command}"
    words = ["--principal", principal, "--action", action]
    if not resource.endswith("*"):
        words += ["--key", resource if ":key/" in resource else "KEY"]
    takes_context = action.startswith(("kms:Encrypt", "kms:Decrypt", "kms:ReEncrypt", "kms:GenerateDataKey"))
    how = "by adding the request's --encryption-context, " if takes_context else ""
    return f"{how}your administrator can see the reason on the host: {format_command('policy', 'explain', *words)}"


def suggest_way_out(client: KmsClient, message: str) -> str:
    """Return the advice for the message of a DisabledException or KMSInvalidStateException."""
    match = _REFUSAL_PATTERN.fullmatch(message)
    key, state = match.groups() if match else ("KEY", "")
    enable = f"enable it: {format_command('key', 'enable', key)}"
    reinstate_command = format_command("key", "reinstate", key, "--sealed-key", "FILE")
    reinstate = f"reinstate it, with --private-key or the sealed key: {reinstate_command}"
    if state == "disabled":  # which the API also says of a suspended key
        with suppress(ServiceError, OperatorError):
            suspension = client.request("Keystead.DescribeSuspension", KeyId=key)["SuspensionStatus"]
            return enable if suspension == "NONE" else f"it is suspended; {reinstate}"
    undelete = f"to keep the key, cancel its deletion: {format_command('key', 'undelete', key)}"
    wait = "wait until the other regions of this multi-Region key have responded, and try again"
    by_state = {
        "disabled": f"{enable}; if it is suspended, {reinstate}",
        "suspended": reinstate,
        "pending deletion": undelete,
        "pending replica deletion": undelete,
        "pending import": f"import its key material: {format_command('key', 'import', key, 'FILE')}",
        "unavailable": "connect its key store with ConnectCustomKeyStore; see docs/how-to/custom-key-stores.md",
        "creating": wait,
        "updating": wait,
    }
    return by_state.get(state, f"see the key's state with {format_command('key', 'show', key)}")
