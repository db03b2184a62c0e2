"""Has a module that has left the domain destroy the key with which it received domain keys, and records that."""

from contextlib import suppress
from typing import Final

from keystead import errors
from keystead.admin.domain import documents, peers
from keystead.admin.domain.requests import RequestOptions, report_no_change, request_change
from keystead.core.domain.change_request import MarkSealingKeysDestroyed
from keystead.host.service_names import format_socket_address
from keystead.host.terminal import print_message
from keystead.host.waiting import poll
from keystead.output.result import Result

_REMOVAL_TIMEOUT_SECONDS: Final = 5.0
"""A module may learn of its removal a moment after the remaining members."""


def destroy_sealing_key(source: documents.DomainDocumentLocation, name: str, options: RequestOptions) -> Result:
    """Make the directory of a removed module on this host useless, and request that the domain records it.

    Raises PeerUnavailable or Refusal if the module has not destroyed its key, and OperatorError if the request fails.
    """
    state = documents.read_domain(source).state
    client, address = peers.LocalServicesClient(source.data, state.domain), format_socket_address(name)
    module = client.fetch_module_public_keys(address, name).id
    if not any(holder.module == module and holder.may_still_exist for holder in state.holders):
        return report_no_change(f"{name} is already removed, and has destroyed its key")
    attestation = request_destruction(client, address)
    print_message(f"{name} has destroyed the key with which it received domain keys")
    return request_change(source, lambda *_: MarkSealingKeysDestroyed(attestation), options)


def request_destruction(client: peers.LocalServicesClient, address: str) -> bytes:
    """Have a removed module destroy its key, and return its attestation; raises PeerUnavailable or Refusal."""
    for _ in poll(_REMOVAL_TIMEOUT_SECONDS):
        with suppress(errors.StillMember, errors.NotShredded):
            return client.request_sealing_key_destruction(address)
    return client.request_sealing_key_destruction(address)
