"""Client through which commands query the modules and the coordinator of a data directory."""

import asyncio
import time
from pathlib import Path
from typing import Final

from msgspec.structs import replace

from keystead.admin.common.key_names import resolve_key_id
from keystead.admin.domain.files import read_document
from keystead.core.domain import change_request, offer, state
from keystead.core.keys.record import KeyRecord
from keystead.core.protocols.module_session import messages
from keystead.errors import (
    DeviceUnavailable,
    ForbiddenError,
    NoDomain,
    NotAMember,
    NotFoundError,
    NotReady,
    PeerUnavailable,
    RepositoryError,
)
from keystead.host.advice import format_command
from keystead.host.config import other_hosts, production
from keystead.host.data_directory import DOMAIN_DIRECTORY, locate_repository
from keystead.host.service_names import COORDINATOR_SERVICE, format_socket_address, read_module_list
from keystead.identifiers import KeyId, key_arn
from keystead.persistence.engines.engine import open_database_context
from keystead.persistence.keys.key_reader import SqlKeyReader
from keystead.primitives import presence
from keystead.primitives.randomness import SystemRandomness
from keystead.primitives.signatures import IdentityPublicKey
from keystead.transport import unix
from keystead.transport.clients import coordinator_client
from keystead.transport.modules import module_client

_READINESS_POLL_SECONDS: Final = 0.25
_MAX_READINESS_POLLS: Final = 40
"""A module that has just started must wait for a coordinator to send it the format level."""
_DOMAIN_MARK_BYTES: Final = 4
_SELECT_KEY_OWNER: Final = "SELECT region, account FROM keys WHERE key_id = ?"
_OFFLINE_MODULE_ADDRESS_PREFIX: Final = "file:"
"""An offline module's address is this prefix followed by the path of a file that contains its response."""


class LocalServicesClient:
    """Client for the modules and the coordinator of a data directory. It connects only when needed."""

    def __init__(self, data: Path, domain: bytes | None = None) -> None:
        """Resolve relative socket addresses against ``data``, and refuse files that name another ``domain``."""
        self._domain = domain
        self._data = data.resolve()

    def fetch_module_public_keys(self, address: str, name: str) -> state.Member:
        """Fetch the public keys of the security module at ``address``.

        Returns them as a ``Member`` record named ``name``, ready to be added to the domain.
        """
        response = self._call(address, messages.Identify(), messages.ModulePublicKeysResponse)
        public = IdentityPublicKey(ed25519=response.ed25519, mldsa65=response.mldsa65)
        return state.Member.from_public_keys(name, public, response.sealing, response.slot)

    def list_module_addresses(self) -> list[str]:
        """Return the addresses of this host's modules, and of the remote modules that the link service forwards to."""
        config_directory = production.find_configuration_directory(self._data)
        others = config_directory and other_hosts.read_other_hosts(
            config_directory / production.HOSTS_FILE.name, self._data / DOMAIN_DIRECTORY
        )
        return [*map(format_socket_address, read_module_list(self._data)), *(others.module_addresses if others else ())]

    def collect_offers(self, dropping: bytes) -> dict[bytes, bytes]:
        """Return the new sealing key that each responding module proposes, by member ID.

        A sealing key is the key pair with which a module receives domain keys. It must be replaced when the domain key
        ``dropping`` is destroyed, because it could still decrypt old copies of that domain key.
        """
        offers_by_member: dict[bytes, bytes] = {}
        for address in self.list_module_addresses():
            try:
                encoded = self.fetch_offer(address, dropping)
            except NoDomain, NotAMember, PeerUnavailable:
                continue  # the caller checks which offers are missing
            offers_by_member.setdefault(offer.PROPOSED_SEALING_KEY_CODEC.decode(encoded).member, encoded)
        return offers_by_member

    def fetch_offer(self, address: str, dropping: bytes = b"") -> bytes:
        """Fetch the public key that a module proposes as its next sealing key, with which it receives domain keys."""
        return self._call(address, messages.MakeOffer(dropping), messages.OfferResponse).offer

    def request_sealing_key_destruction(self, address: str) -> bytes:
        """Tell a module to destroy the private keys that decrypt its domain keys; return its signed confirmation."""
        return self._call(address, messages.AttestDestruction(), messages.SealingKeysDestroyedResponse).attestation

    def request_receipt_signature(
        self, address: str, request: messages.SignReceipt | messages.SignErasureSummary
    ) -> messages.ShreddingReceiptResponse:
        """Request a module's signature on the receipt for a destroyed key, or on its summary."""
        return self._call(address, request, messages.ShreddingReceiptResponse)

    def find_damage_in_key_record(self, key: str) -> change_request.DamagedKey | None:
        """Return the parts of a key's record that a module cannot decrypt. The key is given by name, ID or ARN.

        Returns None if there are none. Raises NotFoundError if the key does not exist, RetiredKey if its domain key is
        retired, and PeerUnavailable if no module responds.
        """
        arn, record = self.read_key_record(key, _suggest_listing_damaged_keys())
        result = self.call_any_module(messages.FindDamage(record), messages.DamagedKeyPartsResponse)
        if result.key is not None and not result.versions:
            return None
        return change_request.DamagedKey(result.key or arn, result.versions)

    def read_key_record(self, key: str, advice: str, *, with_attachments: bool = False) -> tuple[str, KeyRecord]:
        """Return the ARN and record of a key by name, ID or ARN; raises NotFoundError with ``advice``."""
        key_id = resolve_key_id(self._data, key)
        arn, record = asyncio.run(_read_key_record(locate_repository(self._data), key_id, advice))
        return arn, record if with_attachments else replace(record, attachments={})

    def call_any_module[T: messages.Response](self, request: messages.Request, kind: type[T]) -> T:
        """Return the response of the first module that is in service; raises its Refusal, or PeerUnavailable."""
        for _ in range(_MAX_READINESS_POLLS):
            is_starting = False
            for address in self.list_module_addresses():
                # A call would wait several seconds for the socket of a stopped module to appear.
                if presence.exists(Path(self._resolve_address(address).removeprefix("unix:"))):
                    try:
                        return self._call(address, request, kind)
                    except (NoDomain, NotAMember, NotReady, DeviceUnavailable, PeerUnavailable) as error:
                        is_starting = is_starting or isinstance(error, NotReady)
            if not is_starting:
                raise PeerUnavailable("none of this host's security modules responded")
            time.sleep(_READINESS_POLL_SECONDS)
        raise PeerUnavailable("the security modules have not heard from a coordinator since they started")

    def fetch_pending_token_hash(self) -> bytes | None:
        """Return the token hash of the domain change that the coordinator is rolling out; None if there is none."""
        status = asyncio.run(
            coordinator_client.fetch_status(
                unix.UnixNetwork(), self._resolve_address(format_socket_address(COORDINATOR_SERVICE))
            )
        )
        return status.in_flight_hash

    def find_modules(self, name: str) -> list[bytes]:
        """Return the IDs of the modules with this name, including any that the pending token adds."""
        status = asyncio.run(
            coordinator_client.fetch_status(
                unix.UnixNetwork(), self._resolve_address(format_socket_address(COORDINATOR_SERVICE))
            )
        )
        return [module.module for module in status.modules if module.name == name]

    def _call[T: messages.Response](self, address: str, request: messages.Request, kind: type[T]) -> T:
        if address.startswith(_OFFLINE_MODULE_ADDRESS_PREFIX):
            file = Path(address.removeprefix(_OFFLINE_MODULE_ADDRESS_PREFIX))
            reply = messages.decode_reply(read_document(file))
            if self._domain is not None:
                _require_mark_of_domain(file, reply.number, self._domain)
            response = reply.response
        else:
            response = asyncio.run(call_module(self._resolve_address(address), request))
        return messages.expect_response(kind, response)

    def _resolve_address(self, address: str) -> str:
        """Resolve a relative socket path against the data directory."""
        kind, _, path = address.partition(":")
        return f"{kind}:{self._data / path}" if kind == "unix" and not Path(path).is_absolute() else address


def derive_domain_mark(domain: bytes) -> int:
    """Return the call number by which a recovery member's identity file names its domain."""
    return int.from_bytes(domain[:_DOMAIN_MARK_BYTES])


def _require_mark_of_domain(file: Path, mark: int, domain: bytes) -> None:
    if mark not in {messages.UNSOLICITED_CALL_NUMBER, derive_domain_mark(domain)}:  # version 0.9 wrote no mark
        raise ForbiddenError(
            f"the recovery member in {file} was made for the domain {mark:08x}, and cannot recover {domain.hex()[:8]}",
            f"each installation and each region needs its own: {format_command('recovery', 'make', 'DIRECTORY')}",
        )


async def _read_key_record(repository: str, key_id: KeyId, advice: str) -> tuple[str, KeyRecord]:
    """Return the ARN and the stored record of a key."""
    try:
        async with open_database_context(repository) as database:
            owners = await database.fetch(_SELECT_KEY_OWNER, (key_id,))
            record = await SqlKeyReader(database).get_record(key_id)
    except RepositoryError as error:
        raise PeerUnavailable(f"cannot read the key repository: {error}") from None
    if not owners or record is None:
        raise NotFoundError(f"there is no key {key_id}", advice)
    region, account = owners[0]
    return key_arn(region, account, key_id), record


def _suggest_listing_damaged_keys() -> str:
    return f"{format_command('rotation', 'status')} lists the keys with damaged records"


def list_local_modules() -> list[str]:
    """Return the addresses of this host's modules. The working directory must be the data directory."""
    return [format_socket_address(name) for name in read_module_list(Path())]


async def call_module(address: str, request: messages.Request) -> messages.Response:
    """Send a request to a module and return the response; raises the module's Refusal, or PeerUnavailable."""
    client = module_client.ModuleClient(unix.UnixNetwork(), address, SystemRandomness())
    async with module_client.keep_connected(client):
        return await client.send_admin_request(request)
