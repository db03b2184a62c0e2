"""``keystead domain request undelete-keys``: asks a quorum to bring back deleted keys."""

from collections.abc import Sequence

from msgspec.structs import replace

from keystead.admin.domain import documents, peers, requests
from keystead.core.domain.change_request import MAX_KEYS_PER_UNDELETION, DeletedKey, UndeleteKeys
from keystead.core.protocols.module_session import messages
from keystead.errors import DeletionIsFinal, ForbiddenError, PeerUnavailable, Refusal, UsageError
from keystead.host.advice import format_command, format_remote_command
from keystead.host.terminal import choose_error_type
from keystead.output.formatting import format_time
from keystead.output.result import Remark, Result


def request_undeletion(
    source: documents.DomainDocumentLocation, keys: Sequence[str], options: requests.RequestOptions
) -> Result:
    """Write or install a request for those of the keys that are deleted; raises OperatorError if one is final."""
    if len(keys) > MAX_KEYS_PER_UNDELETION:
        raise UsageError(f"{len(keys)} keys are too many for one request", f"name at most {MAX_KEYS_PER_UNDELETION}")
    domain = documents.read_domain(source)
    dates, present = {}, []
    for key in keys:
        deletion = _inspect_deletion(source, key)
        if deletion.is_deleted:
            dates[deletion.key] = deletion.date
        elif deletion.date:
            raise ForbiddenError(
                f"{deletion.key} is pending deletion until {format_time(deletion.date)}, so it needs no quorum",
                f"have its owner run: {format_remote_command('key', 'undelete', deletion.key)}",
            )
        else:
            present.append(f"{deletion.key} is not deleted")
    if not dates:
        return Result(report={"undeleted": []}, changed=False, lines=present)
    change = UndeleteKeys(tuple(DeletedKey(arn, date) for arn, date in sorted(dates.items())))
    result = requests.write_request(source, domain, change, options)
    return replace(result, remarks=[*map(Remark, present), *result.remarks])


def _inspect_deletion(source: documents.DomainDocumentLocation, key: str) -> messages.DeletionResponse:
    data = source.data
    client = peers.LocalServicesClient(data)
    listing = format_command("audit", "show", "--operation", "ScheduleKeyDeletion", data=data)
    try:
        _, record = client.read_key_record(key, f"find the key's ID with {listing}")
        return client.call_any_module(messages.InspectDeletion(record), messages.DeletionResponse)
    except DeletionIsFinal as error:
        raise ForbiddenError(str(error), "nothing was changed; see docs/how-to/undelete-a-key.md") from None
    except (PeerUnavailable, Refusal) as error:
        raise choose_error_type(error)(
            f"cannot inspect the key {key}: {error}", f"check {format_command('status', data=data)}"
        ) from None
