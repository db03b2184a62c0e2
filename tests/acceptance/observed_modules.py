"""Records which domain states real modules have installed, and who signed them."""

import os
import socket
import time
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path

from keystead.core.audit.reading import AuditEntry, TrailReader
from keystead.core.domain import change_request, domain_token, genesis
from keystead.core.domain.quorum import OperatorThreshold
from keystead.core.domain.state import DomainState
from keystead.core.protocols.module_session.messages import Greeting, decode_reply
from keystead.core.request_ids import format_request_id
from keystead.host.config.module_schema import AUDIT_DIRECTORY
from keystead.persistence.domain.domain_directory import GENESIS_FILE, format_token_file_name
from keystead.primitives.openssh import verify_sshsig
from tests.simulators.history import AuditRecord, History, InstalledState

MODULES = ("module-1", "module-2")


def record_installed_states(data: Path, history: History) -> None:
    """Record the installed state of each reachable module."""
    for name in MODULES:
        greeting = read_greeting(data, name)
        if greeting is not None and greeting.token_hash is not None:
            history.installed.append(describe_installed_state(data, name, greeting.version, greeting.token_hash))
    state = genesis.verify_genesis_document((data / "domain" / GENESIS_FILE).read_bytes())
    history.installed.append(describe_installed_state(data, "genesis", 0, state.domain))


def read_audit_trails(data: Path, history: History) -> None:
    """Record every use in the modules' audit trails.

    An entry has the time of its frame, shortly before it was durable.
    """
    started = max(time.time() - time.monotonic() for _ in range(5))  # a pause between the two would make entries late
    history.audit = [
        AuditRecord(format_request_id(entry.use.id).decode(), entry.time / 1000 - started)
        for trail in data.glob(f"*/{AUDIT_DIRECTORY}")
        for entry in _read_entries(trail)
    ]


def _read_entries(trail: Path) -> Iterator[AuditEntry]:
    reader = TrailReader()
    for number in range(1, len(list(trail.iterdir())) + 1):
        yield from reader.read((trail / f"{number}.log").read_bytes())


def read_greeting(data: Path, name: str) -> Greeting | None:
    """Return the first message on a new connection, or None if the module is unreachable."""
    with closing(socket.socket(socket.AF_UNIX)) as connection, open_short_path(data / "run") as folder:
        connection.settimeout(5)
        try:
            connection.connect(f"{folder}/{name}.sock")
            size = int.from_bytes(receive_exactly(connection, 4), "big")
            answer = decode_reply(receive_exactly(connection, size)).response
        except OSError:
            return None
    return answer if isinstance(answer, Greeting) else None


@contextmanager
def open_short_path(folder: Path) -> Iterator[str]:
    """Yield an alias of a directory's path that is short enough for a socket address."""
    descriptor = os.open(folder, os.O_RDONLY | os.O_DIRECTORY)
    try:
        yield f"/proc/self/fd/{descriptor}"
    finally:
        os.close(descriptor)


def receive_exactly(connection: socket.socket, size: int) -> bytes:
    """Return this many bytes; raises OSError if the connection ends first."""
    received = b""
    while len(received) < size:
        piece = connection.recv(size - len(received))
        if not piece:
            raise OSError("the module closed the connection")
        received += piece
    return received


def describe_installed_state(data: Path, module: str, version: int, token: bytes) -> InstalledState:
    """Return the module's installed state, with its predecessor and signers."""
    state = genesis.verify_genesis_document((data / "domain" / GENESIS_FILE).read_bytes())
    rule = state.rules.constitutional
    assert isinstance(rule, OperatorThreshold)
    governors = frozenset(operator.hex() for operator in rule.operators)
    predecessor, signers = b"", governors
    if version:
        encoded = (data / "domain" / format_token_file_name(version)).read_bytes()
        assert domain_token.hash_token(encoded) == token
        body = domain_token.BODY_CODEC.decode(domain_token.CODEC.decode(encoded).body)
        predecessor, signers = body.predecessor, verify_signers(state, body.approved)
    return InstalledState(
        module=module,
        at=time.monotonic(),
        version=version,
        token=token,
        predecessor=predecessor,
        signers=signers,
        governors=governors,
        needed=rule.count,
    )


def verify_signers(state: DomainState, approved: change_request.ApprovedRequest) -> frozenset[str]:
    """Return the operators with valid signatures under a request; raises SignatureError."""
    for signature in approved.signatures:
        operator = state.operators_by_id[signature.operator]  # type: ignore[index]
        verify_sshsig(operator.public_key, change_request.SSHSIG_NAMESPACE, approved.request, signature.signature)
    return frozenset(signature.operator.hex() for signature in approved.signatures)
