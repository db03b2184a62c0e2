"""Client through which commands query the modules and the coordinator of a data directory."""

import asyncio
from pathlib import Path
from typing import Final, TypeVar

from msgspec.structs import replace

from keystead.admin.domain.files import read
from keystead.core.domain import change_request, offer, state
from keystead.core.keys.record import KeyRecord
from keystead.core.protocols.module_session import messages
from keystead.errors import FormatError, NoDomain, NotAMember, NotFoundError, PeerUnavailable, RepositoryError
from keystead.host import other_hosts, production
from keystead.host.data_directory import DOMAIN, repository_of
from keystead.host.roles import COORDINATOR, read_roster
from keystead.host.roles import address as address_of
from keystead.identifiers import KeyId, key_arn, key_id_from_arn
from keystead.persistence.engine import opened
from keystead.persistence.key_reader import SqlKeyReader
from keystead.primitives.randomness import SystemRandomness
from keystead.primitives.signatures import IdentityPublic
from keystead.transport import coordinator_client, module_client, unix

T = TypeVar("T", bound=messages.Answer)

_WHICH: Final = "keystead rotation status lists the keys with damaged records"
_OWNER: Final = "SELECT region, account FROM keys WHERE key_id = ?"
_CARRIED: Final = "file:"
"""An offline module's address is this prefix followed by the path of a file that contains its response."""


class HostPeers:
    """Client for the modules and the coordinator of a data directory. It connects only when needed."""

    def __init__(self, data: Path) -> None:
        """Create a client that resolves relative socket addresses against ``data``."""
        self._data = data.resolve()

    def member(self, address: str, name: str) -> state.Member:
        """Query the identity of the module at an address, and return it as a member with this name."""
        answer = self._answer(address, messages.Identify(), messages.PublicIdentity)
        public = IdentityPublic(ed25519=answer.ed25519, mldsa65=answer.mldsa65)
        return state.Member.of(name, public, answer.sealing, answer.slot)

    def modules(self) -> list[str]:
        """Return the addresses of this host's modules, and of the remote modules reachable through its link."""
        folder = production.configuration_beside(self._data)
        others = folder and other_hosts.known(folder / production.HOSTS.name, self._data / DOMAIN)
        return [*map(address_of, read_roster(self._data)), *(others.modules if others else ())]

    def offers(self, dropping: bytes) -> dict[bytes, bytes]:
        """Return the offers for dropping a domain key from all modules that respond, by member ID."""
        found: dict[bytes, bytes] = {}
        for address in self.modules():
            try:
                encoded = self.offer(address, dropping)
            except (NoDomain, NotAMember, PeerUnavailable):
                continue  # the caller checks which offers are missing
            found.setdefault(offer.CODEC.decode(encoded).member, encoded)
        return found

    def offer(self, address: str, dropping: bytes = b"") -> bytes:
        """Return the offer of the member at an address, for dropping a domain key or for a renewal."""
        return self._answer(address, messages.MakeOffer(dropping), messages.Offered).offer

    def attestation(self, address: str) -> bytes:
        """Tell the module at an address to destroy its sealing keys; return its signed attestation."""
        return self._answer(address, messages.AttestDestruction(), messages.Attested).attestation

    def receipt(self, address: str, question: messages.SignReceipt) -> messages.ReceiptSigned:
        """Request a module's signature on a key's shredding receipt."""
        return self._answer(address, question, messages.ReceiptSigned)

    def damage(self, key: str) -> change_request.DamagedKey:
        """Return the damage that a module finds in a key, given by ID or ARN.

        Raises NotFoundError if the key does not exist or is not damaged, RetiredKey if its domain key is retired, and
        PeerUnavailable if no module responds.
        """
        key_id = key_id_from_arn(key) or KeyId(key)
        arn, record = asyncio.run(_record(repository_of(self._data), key_id))
        for name in read_roster(self._data):
            try:
                found = self._answer(address_of(name), messages.FindDamage(record), messages.DamageFound)
            except (NoDomain, NotAMember, PeerUnavailable):
                continue
            if found.key is not None and not found.versions:
                raise NotFoundError(f"{found.key} is not damaged", _WHICH)
            return change_request.DamagedKey(found.key or arn, found.versions)
        raise PeerUnavailable("no module responds")

    def in_flight(self) -> bytes:
        """Return the hash of the domain token that is being installed; raises FormatError if there is none."""
        found = asyncio.run(coordinator_client.status(unix.UnixNetwork(), self._reachable(address_of(COORDINATOR))))
        if found.in_flight_hash is None:
            raise FormatError("nothing is being installed")
        return found.in_flight_hash

    def find_modules(self, name: str) -> list[bytes]:
        """Return the IDs of the modules with this name, including any that the pending token adds."""
        found = asyncio.run(coordinator_client.status(unix.UnixNetwork(), self._reachable(address_of(COORDINATOR))))
        return [module.module for module in found.modules if module.name == name]

    def _answer(self, address: str, request: messages.Request, kind: type[T]) -> T:
        if address.startswith(_CARRIED):
            answer = messages.decode_reply(read(Path(address.removeprefix(_CARRIED)))).answer
        else:
            answer = asyncio.run(call_module(self._reachable(address), request))
        return messages.expected(kind, answer)

    def _reachable(self, address: str) -> str:
        """Resolve a relative socket path against the data directory."""
        kind, _, path = address.partition(":")
        return f"{kind}:{self._data / path}" if kind == "unix" and not Path(path).is_absolute() else address


async def _record(repository: str, key_id: KeyId) -> tuple[str, KeyRecord]:
    """Return the ARN and the record of a key, without its attachments."""
    try:
        async with opened(repository) as database:
            owners = await database.fetch(_OWNER, (key_id,))
            record = await SqlKeyReader(database).record(key_id)
    except RepositoryError as error:
        raise PeerUnavailable(f"cannot read the key repository: {error}") from None
    if not owners or record is None:
        raise NotFoundError(f"there is no key {key_id}", _WHICH)
    region, account = owners[0]
    return key_arn(region, account, key_id), replace(record, attachments={})


def modules_here() -> list[str]:
    """Return the addresses of this host's modules. The working directory must be the data directory."""
    return [address_of(name) for name in read_roster(Path())]


async def call_module(address: str, request: messages.Request) -> messages.Answer:
    """Send a request to a module and return the response; raises the module's Refusal, or PeerUnavailable."""
    client = module_client.ModuleClient(unix.UnixNetwork(), address, SystemRandomness())
    async with module_client.running(client):
        return await client.control(request)
