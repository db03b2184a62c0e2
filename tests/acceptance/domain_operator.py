"""An operator who signs changes of the domain, has a module make the token and the coordinator install it."""

import asyncio
import re
import time
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Protocol

from msgspec.structs import replace

from keystead.core.domain import change_request
from keystead.core.domain.change_request import (
    AbandonPendingDomainToken,
    ApprovedRequest,
    ChangeRequest,
    DomainChange,
    DropDomainKey,
    ReplaceDomainSettings,
)
from keystead.core.domain.domain_token import hash_token
from keystead.core.domain.state import DomainState
from keystead.core.protocols.coordination import (
    DomainStatus,
    RotationAction,
    RotationStatus,
    sign_request_to_install_token,
    sign_rotation_command,
)
from keystead.core.protocols.module_session.messages import (
    DomainTokenResponse,
    MakeOffer,
    OfferResponse,
    Propose,
)
from keystead.errors import PeerUnavailable
from keystead.host.data_directory import find_main_data_directory
from keystead.host.system import HostClock, HostDisk
from keystead.identifiers import DomainId
from keystead.persistence.domain.domain_directory import DomainDirectory
from keystead.primitives.randomness import SystemRandomness
from keystead.transport.clients.coordinator_client import (
    abandon_pending_domain_token,
    fetch_rotation_status,
    fetch_status,
    install_domain_token,
    send_rotation_command,
)
from keystead.transport.modules.module_client import ModuleClient, keep_connected
from keystead.transport.modules.session_keeper import OperatorIdentity
from keystead.transport.unix import UnixNetwork
from tests.acceptance.service import change_settings

MODULES = ("module-1", "module-2")
TIMEOUT_SECONDS = 60.0


class RunningDomain(Protocol):
    """An installation, however its processes were started."""

    data: Path

    @property
    def coordinator(self) -> str:
        """The coordinator's address."""

    def load_operator(self, name: str = "operator") -> OperatorIdentity:
        """Return the operator identity of the person or of a service."""

    def read_logs(self) -> str:
        """Return the services' logs."""


@dataclass(frozen=True, slots=True)
class DomainOperator:
    """The operator ``operator`` of a data directory."""

    roles: RunningDomain

    @property
    def directory(self) -> DomainDirectory:
        """The domain's published documents."""
        disk = HostDisk(self.roles.data / "domain", public=True)
        encoded = (self.roles.data / "run" / "coordinator.toml").read_text()
        domain = next(line for line in encoded.splitlines() if line.startswith("domain ="))
        return DomainDirectory(disk, DomainId(bytes.fromhex(domain.split('"')[1])))

    @property
    def state(self) -> DomainState:
        """The domain state that every member has installed."""
        return self.directory.state

    def change(self, change: DomainChange) -> None:
        """Sign a change, and return once every member has installed it."""
        asyncio.run(self._change(change))

    def set_min_retirement_time(self, milliseconds: int) -> None:
        """Set how long a domain key must be retired before it can be dropped."""
        self.change(ReplaceDomainSettings(replace(self.state.parameters, retirement_ms=milliseconds)))

    def drop(self, domain_key: bytes) -> None:
        """Drop a retired domain key, with an offer of every member."""
        self.change(asyncio.run(self._make_drop_change(domain_key)))

    def read_rotation_status(self) -> RotationStatus:
        """Return the status of the latest rotation."""
        return asyncio.run(fetch_rotation_status(UnixNetwork(), self.roles.coordinator))

    def wait_until(self, reached: Callable[[], bool]) -> None:
        """Poll until a condition holds. The processes that it queries may still be starting."""
        begun = time.monotonic()
        while True:
            with suppress(PeerUnavailable):
                if reached():
                    return
            assert time.monotonic() - begun < TIMEOUT_SECONDS, self.roles.read_logs()
            time.sleep(0.1)

    def wait_for_stage(self, stage: str) -> None:
        """Return once the rotation is at this stage."""
        self.wait_until(lambda: self.read_rotation_status().stage == stage)

    def send_command(self, action: RotationAction) -> RotationStatus:
        """Send a rotation command, and return the resulting status."""
        me = self.roles.load_operator()
        signed = sign_rotation_command(self.read_rotation_status(), action, me.operator, me.key)
        return asyncio.run(send_rotation_command(UnixNetwork(), self.roles.coordinator, signed))

    def request_token(self, change: DomainChange) -> bytes:
        """Return a module's token for a change, without installing it."""
        return asyncio.run(self._request_token(change))

    def install(self, token: bytes, timeout: float | None = None) -> None:
        """Return once a token is installed; raises TimeoutError after this many seconds."""
        asyncio.run(self._install_token(token, timeout))

    def abandon(self, token: bytes) -> None:
        """Abandon the token that is being installed."""
        approved = self._make_approved_request(AbandonPendingDomainToken(hash_token(token), ()))
        asyncio.run(abandon_pending_domain_token(UnixNetwork(), self.roles.coordinator, approved))

    def read_installation_status(self) -> DomainStatus:
        """Return the status of the installation."""
        return asyncio.run(fetch_status(UnixNetwork(), self.roles.coordinator))

    async def _make_drop_change(self, domain_key: bytes) -> DropDomainKey:
        offers = {}
        for member in self.state.members:
            answer = await self._send_control_request(member.name, MakeOffer(domain_key))
            assert isinstance(answer, OfferResponse), answer
            offers[member.id] = answer.offer
        return DropDomainKey(domain_key, tuple(offers[member_id] for member_id in sorted(offers)), ())

    async def _change(self, change: DomainChange) -> None:
        await self._install_token(await self._request_token(change), None)

    async def _request_token(self, change: DomainChange) -> bytes:
        answer = await self._send_control_request(MODULES[0], Propose(self._make_approved_request(change)))
        assert isinstance(answer, DomainTokenResponse), answer
        return answer.token

    async def _install_token(self, token: bytes, timeout_seconds: float | None) -> None:
        me = self.roles.load_operator()
        request = sign_request_to_install_token(token, me.operator, me.key)
        async with asyncio.timeout(timeout_seconds):
            await install_domain_token(UnixNetwork(), self.roles.coordinator, request, timeout_seconds=TIMEOUT_SECONDS)

    def _make_approved_request(self, change: DomainChange) -> bytes:
        directory, me = self.directory, self.roles.load_operator()
        assert directory.token is not None
        expires = HostClock().now() + 600_000
        nonce = SystemRandomness().generate_bytes(16)
        request = change_request.CODEC.encode(
            ChangeRequest(directory.domain, hash_token(directory.token), change, expires, nonce)
        )
        signed = change_request.sign_request(request, me.operator, me.key)
        return change_request.APPROVED_REQUEST_CODEC.encode(ApprovedRequest(request, (signed,)))

    async def _send_control_request(self, module: str, request: MakeOffer | Propose) -> object:
        client = ModuleClient(UnixNetwork(), f"unix:{self.roles.data}/run/{module}.sock", SystemRandomness())
        async with keep_connected(client):
            return await client.send_admin_request(request)


def remove_delay_before_retirement(data, remaining_seconds=0):
    """Let the next start of a stopped installation retire domain keys without the usual minute."""
    main = find_main_data_directory(data)
    if (main / "keystead.toml").exists():
        change_settings(main, overrides={"coordinator": {"rotation_settle": remaining_seconds}})
    else:  # the start migrates this edit of an older version's file
        file = data / "run" / "coordinator.toml"
        file.write_text(
            f"rotation_settle = {remaining_seconds}\n" + re.sub(r"rotation_settle.*\n", "", file.read_text())
        )
