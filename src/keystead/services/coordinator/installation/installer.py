"""Installs domain tokens at one module.

The module first gets the domain's initial state (the genesis), and then each token twice: once so that it promises to
install no other, and once to install it.
"""

import asyncio
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from typing import Final

from keystead.core.backoff import GREETING_TIMEOUT_SECONDS, Backoff
from keystead.core.domain.installation import DomainVersionReference
from keystead.core.ports import Clock, Network, Randomness
from keystead.core.protocols.module_session import messages
from keystead.errors import FormatError, PeerUnavailable, Refusal, RepositoryError, WrongDomain, WrongPredecessor
from keystead.services.coordinator.installation.coordinator import Coordinator, EventLogger
from keystead.services.coordinator.installation.ledger import Delivery
from keystead.transport.modules.module_connection import ModuleConnection

RESPONSE_TIMEOUT_SECONDS: Final = 1.0
"""Time in which a module must respond to a ping."""
PING_INTERVAL_SECONDS: Final = 3.0
"""The module is pinged after this long without activity."""
CALL_TIMEOUT_SECONDS: Final = 5.0


class DomainTokenInstaller:
    """Keeps the module at one address up to date. Only ``run`` changes the fields."""

    def __init__(
        self,
        coordinator: Coordinator,
        network: Network,
        address: str,
        clock: Clock,
        randomness: Randomness,
        report: EventLogger,
    ) -> None:
        """Create the installer. It connects to the module only when ``run`` is called."""
        self.greeting: messages.Greeting | None = None
        """The module's latest greeting."""
        self.position: DomainVersionReference | None = None
        """The token that the module has installed, as it reported; None if it has none or was never reached."""
        self.reachable = False
        self.trouble = ""
        """Why the module is behind; empty if it is not."""
        self.failing_since: int | None = None
        """When the trouble started, in milliseconds since the epoch."""
        self.next_retry_at: int | None = None
        """When the next attempt starts, in milliseconds since the epoch; None during an attempt."""
        self._address = address
        self._coordinator = coordinator
        self._network = network
        self._clock = clock
        self._report = report
        self._backoff = Backoff(jitter=randomness)
        self._wake = asyncio.Event()

    async def run(self) -> None:
        """Keep one security module up to date with the domain's state. Runs until cancelled."""
        self._coordinator.add_domain_change_listener(self._wake.set)
        try:
            while True:
                await self._run_once()
                delay = self._backoff.next_delay()
                self.next_retry_at = self._clock.now() + round(delay * 1000)
                await asyncio.sleep(delay)
        finally:
            self._coordinator.remove_domain_change_listener(self._wake.set)

    def on_response(self, connection: ModuleConnection, content: bytearray) -> None:
        """Reject a response to KMS requests with FormatError, because the installer never sends such requests."""
        del connection, content
        raise FormatError("the module sent an unexpected response")

    def on_closed(self, connection: ModuleConnection) -> None:
        """Wake up ``run`` when the connection is lost."""
        del connection
        self._wake.set()

    async def _run_once(self) -> None:
        try:
            await self._serve_connection()
        except (PeerUnavailable, Refusal, RepositoryError, TimeoutError) as error:
            self._report_module_failure(str(error) or "the module does not answer")
        finally:
            self.reachable = False

    async def _serve_connection(self) -> None:
        self.next_retry_at = None
        connection = ModuleConnection(self)
        try:
            async with asyncio.timeout(GREETING_TIMEOUT_SECONDS):
                await self._network.connect(self._address, connection)
                greeting = await connection.greeting
            self._process_module_greeting(greeting)
            while connection.is_live:
                await self._run_step(connection, greeting)
            raise connection.close_reason
        finally:
            connection.close()

    def _process_module_greeting(self, greeting: messages.Greeting) -> None:
        self.greeting, self.reachable = greeting, True
        if greeting.token_hash is None:
            self.position = None
            return
        if greeting.domain != self._coordinator.ledger.newest[0].domain:
            raise WrongDomain("the module belongs to another domain")
        self.position = DomainVersionReference(greeting.version, greeting.token_hash)

    async def _run_step(self, connection: ModuleConnection, greeting: messages.Greeting) -> None:
        """Send the module its next message, or wait until the chain of domain tokens changes."""
        self._wake.clear()
        ledger = self._coordinator.ledger
        if self.position is not None:
            if not ledger.contains_version(self.position):
                await self._coordinator.resume_token_installation()  # another coordinator may have installed it
            if not ledger.contains_version(self.position):
                await self._recover_lost_token_from_module(connection, self.position)
            await self._coordinator.record_installation(greeting.module, self.position)
            if ledger.has_module_promised_unknown_token(greeting):
                await self._coordinator.install_token_recovered_from_module(
                    await self._fetch_latest_token_from_module(connection)
                )
        delivery = ledger.choose_next_message_for_module(greeting.module, self.position, greeting.promised)
        if delivery is not None:
            await self._send_message_to_module(connection, greeting, delivery)
        self.trouble, self.failing_since = "", None
        self._backoff.reset()
        if delivery is None:
            await self._wait_for_change(connection)

    async def _wait_for_change(self, connection: ModuleConnection) -> None:
        """Wait up to PING_INTERVAL_SECONDS for the domain or the connection to change. On a timeout, send a ping."""
        try:
            async with asyncio.timeout(PING_INTERVAL_SECONDS):
                await self._wake.wait()
        except TimeoutError:
            async with asyncio.timeout(RESPONSE_TIMEOUT_SECONDS):
                await connection.call(messages.Identify())

    async def _recover_lost_token_from_module(
        self, connection: ModuleConnection, position: DomainVersionReference
    ) -> None:
        """Fetch the connected module's domain token, which the database has lost, and install it on the others.

        Raises WrongPredecessor if the token does not directly follow the newest one that the coordinator knows.
        """
        with suppress(Refusal):
            await self._coordinator.install_token_recovered_from_module(
                await self._fetch_latest_token_from_module(connection)
            )
        if not self._coordinator.ledger.contains_version(position):
            raise WrongPredecessor("the module has installed a token that this coordinator does not know")

    async def _fetch_latest_token_from_module(self, connection: ModuleConnection) -> bytes:
        """Return the newest domain token that the module has promised to install, whether installed yet or not."""
        async with asyncio.timeout(CALL_TIMEOUT_SECONDS):
            response = await connection.call(messages.ReadPromised())
        return messages.expect_response(messages.DomainTokenResponse, response).token

    async def _send_message_to_module(
        self, connection: ModuleConnection, greeting: messages.Greeting, delivery: Delivery
    ) -> None:
        try:
            async with asyncio.timeout(CALL_TIMEOUT_SECONDS):
                response = await connection.call(delivery)
        except Refusal:
            if isinstance(delivery, messages.ImportRandomKey) and self.position is not None:
                self._coordinator.discard_rejected_domain_keys(self.position, delivery.sealed)
            raise
        if isinstance(response, messages.PromiseToInstallResponse):
            await self._coordinator.record_promise_to_install_token(greeting.module, response.promise)
        elif isinstance(response, messages.ConsentToAbandonResponse):
            await self._coordinator.record_consent_to_abandon_token(greeting.module, response.release)
        elif isinstance(response, messages.DomainTokenInstalledResponse):
            self.position = DomainVersionReference(response.version, response.token_hash)
            self._coordinator.record_install_confirmation(greeting.module, self.position, response.statement)
            if isinstance(delivery, messages.ImportRandomKey):
                await self._coordinator.mark_new_member_as_ready(greeting.module, self.position)
        elif (
            isinstance(response, messages.KeyForDomainTokenResponse)
            and isinstance(delivery, messages.ExportRandomKey)
            and self.position is not None
        ):
            self._coordinator.queue_domain_keys_for_new_member(self.position, delivery.statement, response.sealed)
        else:
            raise FormatError("the module sent an unexpected answer")

    def _report_module_failure(self, trouble: str) -> None:
        if trouble != self.trouble:
            self._report("module_troubled", address=self._address, trouble=trouble)
        if self.failing_since is None:
            self.failing_since = self._clock.now()
        self.trouble = trouble


class DomainTokenInstallerPool:
    """One installer for each module. Used on the event loop."""

    def __init__(self, make: Callable[[str], DomainTokenInstaller], tasks: asyncio.TaskGroup) -> None:
        """``make`` creates the installer for an address."""
        self._make = make
        self._tasks = tasks
        self._running: dict[str, tuple[DomainTokenInstaller, asyncio.Task[None]]] = {}

    def __iter__(self) -> Iterator[DomainTokenInstaller]:
        """Iterate over the current installers."""
        return iter([installer for installer, _ in self._running.values()])

    def set_module_addresses(self, addresses: Sequence[str]) -> None:
        """Start a domain token installer for each new security module address, and stop those of removed addresses."""
        for address in self._running.keys() - set(addresses):
            _, task = self._running.pop(address)
            task.cancel()
        for address in addresses:
            if address not in self._running:
                installer = self._make(address)
                self._running[address] = installer, self._tasks.create_task(installer.run())

    def stop(self) -> None:
        """Stop sending domain tokens to all security modules."""
        self.set_module_addresses(())
