"""``keystead access revoke ID``: deletes access keys by their IDs, without the names of their users."""

import re
from collections.abc import Sequence
from contextlib import suppress
from typing import Final

from keystead.client.access.store import AccessStore
from keystead.core.identities.principals import Identities
from keystead.errors import ForbiddenError, UsageError
from keystead.host.advice import format_command, format_replacement
from keystead.output.result import Remark, Result

ACCESS_KEY_ID_PATTERN: Final = re.compile(r"A[KS]IA[A-Z0-9]{16}")


def names_access_key(store: AccessStore, word: str) -> bool:
    """Return whether a word means an access key, and not a principal; raises UsageError if it can mean both."""
    is_id = store.may_be_access_key(word)
    if not (is_id or ACCESS_KEY_ID_PATTERN.fullmatch(word)):
        return False
    identities: Identities = ()
    with suppress(ForbiddenError):  # an administrator may be unable to look up others than its own users
        identities = store.read_identities(f"user/{word}")
    namesakes = [known.arn for known in identities if (known.account, known.name[2]) == (identities[0].account, word)]
    if is_id and namesakes:
        raise UsageError(
            f"nothing was revoked, because {word} can mean both an access key and {namesakes[0]}",
            f"for the access key, run on the host: {format_command('principal', 'revoke', word)}",
            details=(f"for the principal, run: {format_replacement(word, namesakes[0])}",),
        )
    return not namesakes


def revoke_access_keys(store: AccessStore, key_ids: Sequence[str]) -> Result:
    """Delete access keys. If one of the IDs is unknown, delete none."""
    distinct = list(dict.fromkeys(key_ids))
    for key_id in distinct:
        if key_id.startswith("ASIA"):
            ending = format_command("principal", "end-sessions", key_id)
            raise UsageError(
                f"nothing was revoked, because {key_id} belongs to a session", f"on the host, run: {ending}"
            )
    deletion = store.delete_access_keys(distinct)
    lines = [
        f"revoked {key_id} of {deletion.owners[key_id]} at {deletion.installation}"
        if key_id in deletion.owners
        else f"{key_id} is already revoked at {deletion.installation}"
        for key_id in distinct
    ]
    report = {"revoked": key_ids if len(key_ids) > 1 else key_ids[0], "installation": deletion.installation}
    return Result(
        report={**report, "deleted_access_keys": list(deletion.owners)},
        changed=bool(deletion.owners),
        lines=lines,
        remarks=list(map(Remark, deletion.warnings)),
        status=deletion.status,
    )
