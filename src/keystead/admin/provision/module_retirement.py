"""Has a module that has left the domain destroy the key with which it received domain keys, and records that."""

from contextlib import nullcontext, suppress
from typing import Final

from keystead import errors
from keystead.admin.domain import documents, peers
from keystead.admin.domain.requests import RequestOptions, request_change
from keystead.core.domain.change_request import MarkSealingKeysDestroyed
from keystead.host.service_names import format_socket_address
from keystead.host.terminal import ExitStatus, keep_output_clear, print_message
from keystead.host.waiting import poll

_REMOVAL_TIMEOUT_SECONDS: Final = 5.0
"""A module may learn of its removal a moment after the remaining members."""


def destroy_sealing_key(source: documents.DomainDocumentLocation, name: str, options: RequestOptions) -> int:
    """Make the directory of a removed module on this host useless, and request that the domain records it.

    Raises PeerUnavailable or Refusal if the module has not destroyed its key, and OperatorError if the request fails.
    """
    state = documents.read_domain(source).state
    client, address = peers.LocalServicesClient(source.data, state.domain), format_socket_address(name)
    module = client.fetch_module_public_keys(address, name).id
    if not any(holder.module == module and holder.may_still_exist for holder in state.holders):
        return ExitStatus.DONE
    attestation = request_destruction(client, address)
    print_message(f"{name} has destroyed the key with which it received domain keys")
    # The JSON output of a removal is one document.
    with keep_output_clear() if options.as_json and options.sign_with else nullcontext():
        return request_change(source, lambda *_: MarkSealingKeysDestroyed(attestation), options)


def request_destruction(client: peers.LocalServicesClient, address: str) -> bytes:
    """Have a removed module destroy its key, and return its attestation; raises PeerUnavailable or Refusal."""
    for _ in poll(_REMOVAL_TIMEOUT_SECONDS):
        with suppress(errors.StillMember, errors.NotShredded):
            return client.request_sealing_key_destruction(address)
    return client.request_sealing_key_destruction(address)
