"""Keeps etcd, Patroni and PostgreSQL of this host in line with the hosts that the domain has."""

import asyncio
import shutil
from collections.abc import Callable, Mapping
from contextlib import suppress
from typing import Final, Literal, Protocol

import msgspec

from keystead.core import database_hosts, metrics
from keystead.core.database_hosts import POSTGRESQL_PORT, Host
from keystead.core.domain.state import DomainState
from keystead.core.ports import Clock, Disk, Network
from keystead.core.protocols.introductions import Introduction
from keystead.core.protocols.monitoring import Report
from keystead.errors import PeerUnavailable, Refusal, RepositoryUnavailable
from keystead.persistence.database import Queries
from keystead.primitives.digest import sha256
from keystead.services.database import files, former_data, patroni
from keystead.services.database.etcd import Etcd
from keystead.transport.exchange import exchange

LOOK: Final = 1.0
"""Seconds between two rounds."""
CLEANUP_INTERVAL_SECONDS: Final = 30.0
_END_STRANGERS: Final = """
SELECT pg_terminate_backend(pid) FROM pg_stat_ssl
WHERE client_dn IS NOT NULL AND substring(client_dn FROM 'O=([0-9a-f]+)') <> ALL (string_to_array(?, ','))
"""
"""PostgreSQL looks at a certificate only when a connection begins."""


class EventLog(Protocol):
    """The log of the agent."""

    def info(self, event: str, **fields: object) -> None:
        """Log a normal event."""

    def rarely(self, level: Literal["warning", "error"], event: str, /, **fields: object) -> None:
        """Log an event that may repeat at every attempt."""


class _Accepted(msgspec.Struct, frozen=True):
    """The other hosts, and the version of the domain at which the last one was accepted."""

    version: int = 0
    hosts: tuple[Host, ...] = ()


class Agent:
    """The agent of one host. Owned by one event loop."""

    def __init__(
        self, own: Introduction, folders: files.Folders, disk: Disk, public: Disk, network: Network, log: EventLog
    ) -> None:
        """``disk`` and ``public`` write the two folders."""
        self._own = own
        self._folders = folders
        self._disk, self._public = disk, public
        self._network = network
        self._log = log
        self._etcd, self._patroni = Etcd(own, folders), patroni.Patroni(own, folders)
        stored = disk.read(files.HOSTS)
        self._accepted = _Accepted() if stored is None else msgspec.msgpack.decode(stored, type=_Accepted)
        self._in_etcd: set[str] = set()
        self._is_reloaded = False
        self._standings: Mapping[str, patroni.Standing] = {}
        self._problem = "it has just started"

    def report(self) -> Report:
        """Return what each host's server is good for, or why that is unknown."""
        samples = [metrics.DATABASE_SERVER.sample(1, *one) for one in self._standings.items()]
        return Report(self._problem, tuple(samples))

    async def run(self, domain: Callable[[], DomainState | None], others: Callable[[], Mapping[str, str]]) -> None:
        """Work until cancelled.

        ``domain`` returns its newest state, None before the host is complete. ``others`` returns the addresses of the
        other hosts' agents by name.
        """
        try:
            while True:
                agents, state = others(), domain()  # in this order, the state is the newer one
                # Whoever can write the domain's directory could hide the versions that have added a host.
                is_usable = state is not None and state.version >= self._accepted.version
                try:
                    await self._look(state if is_usable else None, agents)
                except PeerUnavailable as error:
                    self._problem, self._standings = str(error), {}
                await asyncio.sleep(LOOK)
        finally:
            await self._etcd.stop()

    async def end_strangers(self, server: Queries) -> None:
        """End the connections of hosts that have left with this host's PostgreSQL, until cancelled."""
        while True:
            with suppress(RepositoryUnavailable):
                await server.fetch(_END_STRANGERS, (",".join(one.signer.hex() for one in self._all),))
            await asyncio.sleep(LOOK)

    async def remove_expired_copies(self, clock: Clock) -> None:
        """Keep the former data directories of this host within their limits, until cancelled."""
        while True:
            copies = await asyncio.to_thread(former_data.list_copies, self._folders.own / files.FORMER_DATA)
            for copy in former_data.select_expired(copies, clock.now(), shutil.disk_usage(self._folders.own).total):
                await asyncio.to_thread(shutil.rmtree, copy.path, ignore_errors=True)
                self._log.info("former_data_removed", path=str(copy.path))
            await asyncio.sleep(CLEANUP_INTERVAL_SECONDS)

    @property
    def _others(self) -> list[Introduction]:
        return [host.introduction for host in self._accepted.hosts]

    @property
    def _all(self) -> list[Introduction]:
        return [self._own, *self._others]

    async def _look(self, state: DomainState | None, others: Mapping[str, str]) -> None:
        answering = set() if state is None else await self._meet(state, others)
        if self._write_certificates():
            await self._etcd.stop()  # it reads them only when it starts
        await self._etcd.keep_running(self._others)
        members = await self._etcd.members()
        self._in_etcd = {host.name for host in self._others if any(one.is_of(host) for one in members)}
        if state is not None:
            await self._change_members(members, state, answering)
        self._write_servers()
        await self._tend_patroni(is_alone=len(members) == 1)

    async def _meet(self, state: DomainState, others: Mapping[str, str]) -> set[str]:
        """Ask the hosts that are not in etcd for their introductions; return the names of those that answered."""
        names = sorted(others.keys() - self._in_etcd)
        answers = await asyncio.gather(*(self._ask(others[name]) for name in names))
        answered = {name: answer for name, answer in zip(names, answers, strict=True) if answer is not None}
        for name in answered.keys() - {one.name for one in self._others}:
            try:
                host = database_hosts.accepted(answered[name], name, state, self._all)
            except Refusal as refusal:
                self._log.rarely("warning", "introduction_refused", host=name, reason=str(refusal))
            else:
                self._store(_Accepted(state.version, (*self._accepted.hosts, host)))
        return set(answered)

    async def _ask(self, address: str) -> bytes | None:
        with suppress(PeerUnavailable):
            return await exchange(self._network, address, b"?", "another host")
        return None

    async def _change_members(
        self, members: list[database_hosts.Member], state: DomainState, answering: set[str]
    ) -> None:
        hosts = tuple(database_hosts.trusted(members, self._accepted.hosts, state))
        if hosts != self._accepted.hosts:
            self._store(_Accepted(state.version, hosts))
        step = database_hosts.next_step(members, hosts, state, answering)
        if step is not None:
            try:
                await self._etcd.take(step)
            except PeerUnavailable as error:
                self._log.rarely("warning", "members_not_changed", host=step.host.name, reason=str(error))
            else:
                self._log.info("members_changed", action=step.action, host=step.host.name)

    async def _tend_patroni(self, *, is_alone: bool) -> None:
        servers = await self._patroni.servers()
        # Not earlier: Patroni would write into a data directory that is still being made.
        if not self._is_reloaded and any(one.name == self._own.name and one.is_running for one in servers):
            await self._patroni.reload()
            self._is_reloaded = True
        found = {server.name: server.standing for server in servers}
        # Not before there is one: while the second host copies the database, changes would wait.
        require_standby = False if is_alone else True if "synchronous" in found.values() else None
        if "primary" in found.values() or require_standby is not None:  # before that, there may be no settings yet
            changed = await self._patroni.update_settings(require_standby=require_standby)
            if changed:
                self._log.info("settings_changed", settings=sorted(changed))
        self._problem, self._standings = "", {one.name: found.get(one.name, "away") for one in self._all}

    def _store(self, accepted: _Accepted) -> None:
        self._disk.write(files.HOSTS, msgspec.msgpack.encode(accepted))
        self._accepted = accepted

    def _write_certificates(self) -> bool:
        """Write whom etcd, PostgreSQL and the roles trust; return whether that has changed."""
        servers = b"".join(one.server_certificate for one in self._all)
        _renew(self._disk, files.CLIENTS, servers + b"".join(one.client_certificate for one in self._all))
        return _renew(self._public, files.SERVERS, servers)

    def _write_servers(self) -> None:
        """Write what Patroni and the roles wait for. This host must be a member of etcd."""
        servers = b"".join(one.server_certificate for one in self._all)
        name = f"servers-{sha256(servers).hex()[:16]}.pem"
        _renew(self._disk, name, servers)
        chosen = patroni.configuration(
            self._own, self._folders, str(self._folders.own / name), may_found=not self._others
        )
        if _renew(self._disk, files.PATRONI, msgspec.json.format(msgspec.json.encode(chosen))):  # JSON is YAML
            self._is_reloaded = False
            for former in {path.name for path in self._folders.own.glob("servers-*.pem")} - {name}:
                self._disk.remove(former)
        addresses = "".join(f"{one.address}:{POSTGRESQL_PORT}\n" for one in self._all)
        _renew(self._public, files.ADDRESSES, addresses.encode())


def _renew(disk: Disk, name: str, content: bytes) -> bool:
    """Write a file unless it has this content; return whether it had another."""
    is_new = disk.read(name) != content
    if is_new:
        disk.write(name, content)
    return is_new
