"""Runs this host's etcd member, and is the client for etcd's membership and keys."""

import asyncio
import re
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from typing import Final

import msgspec

from keystead.core.database_hosts import (
    ETCD_PORT,
    LOCAL_ETCD_PORT,
    EtcdMember,
    MembershipChange,
    format_member_name,
    format_member_url,
)
from keystead.core.protocols.introductions import DatabaseHostAnnouncement
from keystead.errors import PeerUnavailable
from keystead.primitives import presence
from keystead.services.database.files import FORCE_NEW_CLUSTER_MARKER_FILE, DatabaseDirectories
from keystead.services.database.json_client import LOOPBACK, JsonClient

ETCD_EXECUTABLE: Final = "/usr/bin/etcd"
_HANDOVER_TIMEOUT_SECONDS: Final = 2.0


class _EtcdMemberJson(msgspec.Struct, frozen=True):
    """A member in the format of etcd's client API."""

    id: int = msgspec.field(name="ID")
    urls: list[str] = msgspec.field(name="peerURLs")
    name: str = ""
    is_learner: bool = msgspec.field(name="isLearner", default=False)

    @property
    def as_etcd_member(self) -> EtcdMember:
        """This entry from etcd's JSON response, converted to Keystead's own ``EtcdMember`` type."""
        return EtcdMember(self.id, self.name, ",".join(self.urls), self.is_learner)


class _EtcdPeerJson(_EtcdMemberJson, frozen=True):
    """A member in the format of etcd's peer API."""

    id: int = msgspec.field(name="id")


class _MemberListResponse(msgspec.Struct, frozen=True):
    members: list[_EtcdMemberJson]


class EtcdKeyValue(msgspec.Struct, frozen=True):
    """A key of etcd."""

    key: bytes
    value: bytes = b""
    lease: int = 0
    mod_revision: int = 0
    """The revision at which it was last written."""


class _TransactionResult(msgspec.Struct, frozen=True):
    succeeded: bool = False


class _ResponseHeader(msgspec.Struct, frozen=True):
    member_id: int


class _StatusResponse(msgspec.Struct, frozen=True):
    header: _ResponseHeader
    leader: int = 0


class _LeaseResponse(msgspec.Struct, frozen=True):
    remaining_seconds: int = msgspec.field(name="TTL", default=0)
    granted_seconds: int = msgspec.field(name="grantedTTL", default=0)


class _RangeResponse(msgspec.Struct, frozen=True):
    kvs: list[EtcdKeyValue] = []


class Etcd:
    """This host's etcd member. Owned by one event loop."""

    def __init__(self, own: DatabaseHostAnnouncement, folders: DatabaseDirectories) -> None:
        self._own = own
        self._folders = folders
        self._data = folders.own / "etcd"
        self._local = JsonClient(
            LOOPBACK, LOCAL_ETCD_PORT, own.server_certificate, folders.certificate, folders.private_key_path
        )
        self._process: asyncio.subprocess.Process | None = None
        self._was_started_alone = False

    async def ensure_running(self, others: Iterable[DatabaseHostAnnouncement]) -> None:
        """Start etcd unless it is running. Raises PeerUnavailable for a new member that no other host has added yet."""
        if self._process is not None and self._process.returncode is None:
            return
        has_data = any(presence.glob(self._data, "member/wal/*.wal"))
        self._was_started_alone = presence.exists(self._folders.own / FORCE_NEW_CLUSTER_MARKER_FILE)
        if self._was_started_alone:
            cluster_arguments = ["--force-new-cluster"] if has_data else []
            cluster_arguments.append(
                f"--initial-cluster={format_member_name(self._own)}={format_member_url(self._own)}"
            )
        elif has_data:
            cluster_arguments = []
        else:
            members = await self._fetch_existing_cluster_members(others)
            names = [
                format_member_name(self._own) if member.belongs_to(self._own) else member.name for member in members
            ]
            cluster = ",".join(f"{name}={member.url}" for name, member in zip(names, members, strict=True))
            cluster_arguments = ["--initial-cluster-state=existing", f"--initial-cluster={cluster}"]
        address_flag = await _choose_flag_to_skip_address_check()
        self._process = await asyncio.create_subprocess_exec(
            ETCD_EXECUTABLE, *self._build_arguments(), address_flag, *cluster_arguments, env={}
        )

    async def stop(self) -> None:
        """Stop etcd, and wait for the process to exit."""
        process, self._process = self._process, None
        if process is None:
            return
        try:
            with suppress(PeerUnavailable, TimeoutError):
                await asyncio.wait_for(self._hand_over(), _HANDOVER_TIMEOUT_SECONDS)
        finally:
            # After SIGTERM, etcd answers requests with errors, which Patroni takes for the loss of its leader key: it
            # stops the primary at once. If etcd is simply gone, the primary goes on in failsafe mode.
            with suppress(ProcessLookupError):
                process.kill()
        await process.wait()

    async def _hand_over(self) -> None:
        """Spare the other members an election if this one leads them; raises PeerUnavailable."""
        if not await self.is_leader():
            return
        for member in await self.list_members():
            if not member.is_learner and not member.belongs_to(self._own):
                await self.transfer_leadership(member)
                return

    async def list_members(self) -> list[EtcdMember]:
        """Return all members of the etcd cluster.

        Raises PeerUnavailable if the local etcd does not respond, or is still a learner (a non-voting member).
        """
        response = await self._local.request_json("POST", "/v3/cluster/member/list", _MemberListResponse, {})
        if self._was_started_alone:  # otherwise an operator has just created the file, for the next start
            (self._folders.own / FORCE_NEW_CLUSTER_MARKER_FILE).unlink(missing_ok=True)
            self._was_started_alone = False
        return [entry.as_etcd_member for entry in response.members]

    async def change_membership(self, step: MembershipChange) -> None:
        """Add, promote or remove a member of the etcd cluster.

        Raises PeerUnavailable if etcd does not respond, or rejects the change as currently unsafe.
        """
        adding = {"peerURLs": [format_member_url(step.host)], "isLearner": True}
        body = adding if step.action == "add" else {"ID": str(step.member)}
        await self._local.send("POST", f"/v3/cluster/member/{step.action}", body)

    async def is_leader(self) -> bool:
        """Return whether this member leads the etcd cluster; raises PeerUnavailable."""
        status = await self._local.request_json("POST", "/v3/maintenance/status", _StatusResponse, {})
        return status.leader == status.header.member_id

    async def transfer_leadership(self, successor: EtcdMember) -> None:
        """Have another member, once it has the whole log, succeed this one as the leader; raises PeerUnavailable."""
        await self._local.send("POST", "/v3/maintenance/transfer-leadership", {"targetID": str(successor.id)})

    async def is_lease_renewed(self, lease: int, within_seconds: int) -> bool:
        """Return whether a lease exists and was renewed this recently; raises PeerUnavailable."""
        found = await self._local.request_json("POST", "/v3/lease/timetolive", _LeaseResponse, {"ID": str(lease)})
        return found.remaining_seconds > 0 and found.granted_seconds - found.remaining_seconds <= within_seconds

    async def read_prefix(self, prefix: str) -> dict[str, bytes]:
        """Return the values of all keys with this prefix, indexed by the key without the prefix.

        Reads from the local etcd member, so the values may be stale. Raises PeerUnavailable.
        """
        start = prefix.encode()
        request = {"key": start, "range_end": start + b"\xff", "serializable": True}
        found = await self._local.request_json("POST", "/v3/kv/range", _RangeResponse, request)
        return {entry.key.removeprefix(start).decode(errors="replace"): entry.value for entry in found.kvs}

    async def put(self, key: str, value: bytes) -> None:
        """Store a value; raises PeerUnavailable."""
        await self._local.send("POST", "/v3/kv/put", {"key": key.encode(), "value": value})

    async def read_all(self) -> dict[str, EtcdKeyValue]:
        """Return all keys and values, from a quorum (linearizable) read; raises PeerUnavailable."""
        request = {"key": b"\0", "range_end": b"\0"}
        found = await self._local.request_json("POST", "/v3/kv/range", _RangeResponse, request)
        return {entry.key.decode(errors="replace"): entry for entry in found.kvs}

    async def put_if_unchanged(self, revisions: Mapping[str, int], entries: Iterable[EtcdKeyValue]) -> bool:
        """Store entries atomically if the keys in ``revisions`` still have those revisions; raises PeerUnavailable."""
        request = {
            "compare": [
                {"key": key.encode(), "target": "MOD", "result": "EQUAL", "mod_revision": str(revision)}
                for key, revision in revisions.items()
            ],
            "success": [
                {"request_put": {"key": entry.key, "value": entry.value, "lease": str(entry.lease)}}
                for entry in entries
            ],
        }
        return (await self._local.request_json("POST", "/v3/kv/txn", _TransactionResult, request)).succeeded

    async def _fetch_existing_cluster_members(self, others: Iterable[DatabaseHostAnnouncement]) -> Sequence[EtcdMember]:
        folders = self._folders
        for other in others:
            peer = JsonClient(
                other.address, ETCD_PORT, other.server_certificate, folders.certificate, folders.private_key_path
            )
            with suppress(PeerUnavailable):
                members = [
                    entry.as_etcd_member for entry in await peer.request_json("GET", "/members", list[_EtcdPeerJson])
                ]
                # Join only as a member that has never run, which is one without a name. A member that has run before
                # and lost its data could vote twice in one election.
                if any(entry.belongs_to(self._own) and not entry.name for entry in members):
                    return members
        raise PeerUnavailable("no other host has added this one to the database yet")

    def _build_arguments(self) -> list[str]:
        folders, local = self._folders, f"https://{LOOPBACK}:{LOCAL_ETCD_PORT}"
        return [
            f"--name={format_member_name(self._own)}",
            f"--data-dir={self._data}",
            f"--listen-client-urls={local}",
            f"--advertise-client-urls={local}",
            f"--cert-file={folders.certificate}",
            f"--key-file={folders.private_key_path}",
            "--client-cert-auth",
            f"--trusted-ca-file={folders.certificate}",
            f"--listen-peer-urls=https://0.0.0.0:{ETCD_PORT}",
            f"--initial-advertise-peer-urls={format_member_url(self._own)}",
            f"--peer-cert-file={folders.certificate}",
            f"--peer-key-file={folders.private_key_path}",
            "--peer-client-cert-auth",
            f"--peer-trusted-ca-file={folders.server_certificates_path}",
            f"--initial-cluster-token={self._own.domain.hex()}",
            "--pre-vote",  # otherwise a member that rejoins forces a new election
            "--auto-compaction-retention=1h",
            "--logger=zap",
            "--log-level=error",
        ]


async def _choose_flag_to_skip_address_check() -> str:
    """Return the flag with which etcd trusts each certificate by itself, from whichever address its host connects."""
    process = await asyncio.create_subprocess_exec(ETCD_EXECUTABLE, "--version", stdout=asyncio.subprocess.PIPE, env={})
    output, _ = await process.communicate()
    # Version 3.6 has renamed the flag, and 3.7 rejects the old name.
    if re.search(rb"etcd Version: 3\.[0-5]\.", output):
        return "--experimental-peer-skip-client-san-verification"
    return "--peer-skip-client-san-verification"
