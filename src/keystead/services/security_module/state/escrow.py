"""Escrow of root secrets between the modules of a host (``spec/root-escrow.md``).

A root secret encrypts a module's file. A module that keeps its root secrets only in memory stores copies with every
other running module (its *escrows*), and fetches them after a restart. Each module is thus both a server
(``RootSecretEscrow``, ``EscrowConnection``) and a client (``EscrowClient``).

Only the kernel authenticates: it lets processes of the modules' own user connect, and nobody else. A module that has
just started has no secret with which to prove its identity (L19). Secrets travel sealed to a key that is used for one
message and then wiped, so a copy left in a buffer cannot be opened later.
"""

import asyncio
from collections.abc import Callable, Collection
from functools import partial
from typing import Final

from keystead.core.ports import Buffer, Channel, ChannelHandler, Network, Randomness
from keystead.core.protocols import root_escrow
from keystead.errors import FormatError, PeerUnavailable, Refusal
from keystead.primitives.hpke import RecipientKey, encrypt_to_public_key
from keystead.primitives.secret import Secret
from keystead.services.security_module.event_log import EventLog
from keystead.services.security_module.state.memory_slot import RootSecretsInMemory

MAX_MODULES_WITH_STORED_SECRETS: Final = 256
"""Maximum number of other modules whose root secrets one module holds."""
DISCOVERY_INTERVAL_SECONDS: Final = 0.25
"""Interval between searches for the sockets of other modules."""


class RootSecretEscrow:
    """Holds other modules' root secrets in memory until this process ends. Owned by the event loop.

    Each module's secrets are stored under a name of its choice, the ``slot``.
    """

    def __init__(self, randomness: Randomness) -> None:
        """Start empty."""
        self.randomness = randomness
        self._secrets: dict[bytes, Secret] = {}

    def store(self, slot: bytes, content: Secret) -> None:
        """Store another module's root secrets, and wipe any that the same module stored earlier.

        Raises FormatError if secrets are already stored for the maximum number of modules.
        """
        before = self._secrets.get(slot)
        # Stops a client from exhausting the module's locked memory.
        if before is None and len(self._secrets) >= MAX_MODULES_WITH_STORED_SECRETS:
            raise FormatError("this module already holds the root secrets of the maximum number of other modules")
        self._secrets[slot] = content
        if before is not None:
            before.wipe()

    def fetch(self, slot: bytes) -> Secret | None:
        """Return the root secrets that a module stored under the name ``slot``; None if there are none."""
        return self._secrets.get(slot)


class EscrowConnection(ChannelHandler):
    """Serves another module that stores or fetches its root secrets here. An invalid request closes the connection."""

    def __init__(self, escrow: RootSecretEscrow) -> None:
        """Serve this escrow."""
        self._escrow = escrow
        self._channel: Channel | None = None
        self._key: RecipientKey | None = None

    def on_channel_open(self, channel: Channel) -> None:
        """Send a public key, with which the connecting module can encrypt the root secrets that it stores here."""
        self._channel = channel
        channel.send(root_escrow.RESPONSE_CODEC.encode(self._rotate_key()))

    def on_channel_message(self, message: Buffer) -> None:
        """Respond to a request."""
        if self._channel is None:
            return
        try:
            self._channel.send(root_escrow.RESPONSE_CODEC.encode(self._handle_request(message)))
        except Refusal:
            self._channel.close()

    def on_channel_close(self) -> None:
        """Destroy the connection's private key, but keep the stored root secrets.

        The module that stored them may have crashed, and then needs them to restart.
        """
        self._channel = None
        self._wipe_key()

    def _handle_request(self, message: Buffer) -> root_escrow.Response:
        request = root_escrow.REQUEST_CODEC.decode(message)
        info = root_escrow.build_hpke_info_for_root_secrets(request.slot)
        if isinstance(request, root_escrow.StoreSecretsRequest):
            if self._key is None:
                raise FormatError("the connection has ended")
            self._escrow.store(request.slot, self._key.open(info, request.sealed))
            return self._rotate_key()
        secrets = self._escrow.fetch(request.slot)
        return root_escrow.FetchSecretsResponse(
            b"" if secrets is None else encrypt_to_public_key(request.key, info, secrets.view)
        )

    def _rotate_key(self) -> root_escrow.ReadyToStoreSecretsResponse:
        self._wipe_key()
        self._key = RecipientKey.generate(self._escrow.randomness)
        return root_escrow.ReadyToStoreSecretsResponse(self._key.public_key)

    def _wipe_key(self) -> None:
        if self._key is not None:
            self._key.get_secret().wipe()
            self._key = None


class EscrowClient(ChannelHandler):
    """The module's connection to one escrow: another module that holds a copy of this module's root secrets."""

    def __init__(self, slot: RootSecretsInMemory, escrow: str, randomness: Randomness, event_log: EventLog) -> None:
        """Keep a copy of the root secrets in ``slot`` with the module at the address ``escrow``."""
        self._slot = slot
        self._escrow = escrow
        self._randomness = randomness
        self._event_log = event_log
        self._channel: Channel | None = None
        self._key = b""
        """The escrow's public key for the next message; empty until it sends one."""
        self._has_requested = False
        self._own_key: RecipientKey | None = None
        """Private key that the requested secrets are sealed to, until they arrive."""
        self._confirmed_revision = self._sent_revision = -1
        """The revision of the root secrets that the escrow has confirmed, and the revision that was sent last."""
        self._logged: set[str] = set()

    @property
    def is_open(self) -> bool:
        """Whether the connection is open."""
        return self._channel is not None

    def on_channel_open(self, channel: Channel) -> None:
        """Wait for the peer module's public key.

        The peer may still hold root secrets from an earlier connection. Until it confirms an update, old root secrets
        therefore do not count as erased.
        """
        self._channel = channel
        self._slot.set_revision_of_peer_copy(self._escrow)

    def on_channel_message(self, message: Buffer) -> None:
        """Process a response from the peer module that stores a copy of this module's root secrets.

        The response contains either the public key for encrypting the next update, or the requested root secrets. An
        invalid response closes the connection.
        """
        if self._channel is None:
            return
        try:
            response = root_escrow.RESPONSE_CODEC.decode(message)
            if isinstance(response, root_escrow.ReadyToStoreSecretsResponse):
                self._key, self._confirmed_revision = response.key, self._sent_revision
            else:
                self._restore(response)
        except Refusal:
            self.close()
            return
        if self._confirmed_revision >= 0:
            self._log_once("root secret kept")
            self._slot.set_revision_of_peer_copy(self._escrow, self._confirmed_revision)
        self.synchronize()

    def on_channel_close(self) -> None:
        """Mark the peer's copy of the root secrets as unknown, because the peer may still be running."""
        if self._channel is not None:
            self._channel = None
            self._slot.set_revision_of_peer_copy(self._escrow)

    def close(self) -> None:
        """Close the connection and ignore later messages."""
        channel, self._channel = self._channel, None
        if channel is not None:
            channel.close()

    def synchronize(self) -> None:
        """Synchronize this module's root secrets with the copy that a peer module stores.

        If this module lacks its current root secret, fetch it from the peer. Otherwise, update the peer's copy.
        """
        slot, channel = self._slot, self._channel
        if channel is None or not self._key:
            return
        if not slot.can_decrypt_state_file:
            if not self._has_requested:
                self._has_requested, self._own_key = True, RecipientKey.generate(self._randomness)
                channel.send(
                    root_escrow.REQUEST_CODEC.encode(
                        root_escrow.FetchSecretsRequest(slot.name, self._own_key.public_key)
                    )
                )
        elif self._confirmed_revision != slot.revision:
            with slot.serialize() as content:
                sealed = encrypt_to_public_key(
                    self._key, root_escrow.build_hpke_info_for_root_secrets(slot.name), content.view
                )
            self._key, self._sent_revision = b"", slot.revision
            channel.send(root_escrow.REQUEST_CODEC.encode(root_escrow.StoreSecretsRequest(slot.name, sealed)))

    def _restore(self, response: root_escrow.FetchSecretsResponse) -> None:
        key, self._own_key = self._own_key, None
        if key is None:
            raise FormatError("another module sent root secrets that were not requested")
        with key.get_secret():  # wipe the key, so that a later memory dump cannot open a recorded message
            if response.sealed:
                with key.open(
                    root_escrow.build_hpke_info_for_root_secrets(self._slot.name), response.sealed
                ) as content:
                    self._slot.restore(content)
        if not self._slot.can_decrypt_state_file:
            self._log_once("root secret not kept")

    def _log_once(self, event: str) -> None:
        """Log an event once per connection."""
        if event not in self._logged:
            self._logged.add(event)
            self._event_log.log(event, keeper=self._escrow)


class EscrowClients:
    """The connections to all other modules of the host that hold copies of this module's root secrets."""

    def __init__(
        self,
        slot: RootSecretsInMemory,
        network: Network,
        escrows: Callable[[], Collection[str]],
        randomness: Randomness,
        event_log: EventLog,
    ) -> None:
        """Distribute the root secrets in ``slot``. ``escrows`` returns the current addresses of the other modules."""
        self._slot = slot
        self._network = network
        self._escrows = escrows
        self._make_client = partial(EscrowClient, slot, randomness=randomness, event_log=event_log)
        self._clients: dict[str, EscrowClient] = {}
        self._changed = asyncio.Event()
        slot.on_change = self._sync_root_secrets_with_peers

    async def stay_connected_to_other_modules(self) -> None:
        """Until cancelled, stay connected to the other modules that hold copies of this module's root secrets."""
        try:
            while True:
                await self._reconnect_to_other_modules()
                await asyncio.sleep(DISCOVERY_INTERVAL_SECONDS)
        finally:
            for client in self._clients.values():
                client.close()

    async def wait_until_ready(self) -> None:
        """Wait until this module has its root secret or, if the module is new, until a peer has stored a copy of it."""
        while not self._slot.is_ready:
            self._changed.clear()
            await self._changed.wait()

    async def _reconnect_to_other_modules(self) -> None:
        addresses = self._escrows()
        for escrow in self._clients.keys() - addresses:
            self._remove_stopped_peer(escrow)
        missing = [
            address for address in addresses if address not in self._clients or not self._clients[address].is_open
        ]
        for escrow in missing:  # until it responds, each of them may hold a destroyed secret
            self._slot.set_revision_of_peer_copy(escrow)
        for escrow in missing:
            await self._connect(escrow)

    async def _connect(self, escrow: str) -> None:
        self._clients[escrow] = self._make_client(escrow)
        try:
            await self._network.connect(escrow, self._clients[escrow])
        except PeerUnavailable:
            self._remove_stopped_peer(escrow)

    def _remove_stopped_peer(self, escrow: str) -> None:
        """Stop tracking a peer module whose process has ended. Its copy of the root secrets no longer exists."""
        self._clients.pop(escrow).close()
        self._slot.remove_peer_module(escrow)

    def _sync_root_secrets_with_peers(self) -> None:
        self._changed.set()
        for client in tuple(self._clients.values()):
            client.synchronize()
