"""A record of every client call and of every fact observed at modules.

The simulation and the tests with real processes write the same record, and ``tests.simulators.invariants`` checks it.
Times are seconds on one monotonic clock. A call whose outcome is unknown may have taken effect or not, now or later; it
never counts as rejected.
"""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field, replace
from enum import Enum
from hashlib import sha256
from math import inf

import msgspec

from keystead.core.audit.blocks import DIGEST_BYTES, LENGTH_PREFIX_BYTES, MAC_TAG_BYTES
from keystead.core.request_ids import format_request_id

_RECORD_BLOCK_TAG = 6
"""Tag of a block with the requests of a frame, by account."""


class CallOutcome(Enum):
    """How a call ended for its client."""

    DONE = "done"
    REFUSED = "refused"
    UNKNOWN = "unknown"


@dataclass(frozen=True, slots=True, kw_only=True)
class Call:
    """One operation that a client requested, and its outcome."""

    client: str
    operation: str
    invoked: float
    key_id: str = ""
    """The requested key; empty for CreateKey and when only the ciphertext names the key."""
    ciphertext: bytes = b""
    """The ciphertext to decrypt."""
    plaintext: bytes = b""
    """The plaintext to encrypt."""
    context: Mapping[str, str] = field(default_factory=dict)
    """The encryption context that the ciphertext was, or is to be, made with."""
    new_context: Mapping[str, str] = field(default_factory=dict)
    """ReEncrypt: the context of the new ciphertext."""
    denies: bool = False
    """PutKeyPolicy: whether the policy denies all use of the key."""
    fate: CallOutcome = CallOutcome.UNKNOWN
    returned: float = inf
    """When the client received the response; infinite if it never did."""
    code: str = ""
    """The error code, if the call was rejected."""
    answer: CallResponse | None = None


@dataclass(frozen=True, slots=True, kw_only=True)
class CallResponse:
    """The content of a successful response."""

    key_id: str = ""
    ciphertext: bytes = b""
    plaintext: bytes = b""
    version: int = 0
    """The key version that made the ciphertext; 0 if it was not inspected."""
    request_id: str = ""


@dataclass(frozen=True, slots=True, kw_only=True)
class InstalledState:
    """An observation that a module had this domain state installed."""

    module: str
    at: float
    version: int
    token: bytes
    """Hash of the domain token; of the genesis document for version 0."""
    predecessor: bytes
    """Hash that the token names as its predecessor; empty for version 0."""
    signers: frozenset[str]
    """Operators whose signatures over the change were verified by the observer."""
    governors: frozenset[str]
    """Operators who may sign the next change."""
    needed: int
    """The number of signatures that the next change requires."""


@dataclass(frozen=True, slots=True)
class Sealing:
    """A ciphertext with its key and nonce."""

    key: bytes
    """An identifier of the key."""
    nonce: bytes
    sealed: bytes


@dataclass(frozen=True, slots=True)
class Exposure:
    """Bytes that were seen outside the modules: on a disk, on a wire, in a log."""

    place: str
    content: bytes


@dataclass(frozen=True, slots=True)
class AttackerDecryption:
    """A successful decryption by an attacker with all remaining and all previously recorded data."""

    key_id: str
    at: float


@dataclass(frozen=True, slots=True)
class AuditRecord:
    """One durable audit record of the use of a key."""

    request_id: str
    durable: float
    """When it was acknowledged as durable."""


@dataclass(slots=True)
class History:
    """All observations of a run; its lists only grow. Anything unobserved stays empty or None ("not recorded")."""

    calls: list[Call] = field(default_factory=list)
    ended: dict[str, float] = field(default_factory=dict)
    """Keys that were deleted or shredded for good, and when that was acknowledged."""
    installed: list[InstalledState] = field(default_factory=list)
    sealings: list[Sealing] = field(default_factory=list)
    secrets: dict[str, bytes] = field(default_factory=dict)
    """Key material that only modules may hold, by a name for the report."""
    exposures: list[Exposure] = field(default_factory=list)
    openings: list[AttackerDecryption] = field(default_factory=list)
    audit: list[AuditRecord] | None = None
    closing: float | None = None
    """When the faults ended and the final check of all acknowledged data began."""

    def record_success(self, call: Call, returned: float, answer: CallResponse) -> None:
        """Record a successful call."""
        self.calls.append(replace(call, fate=CallOutcome.DONE, returned=returned, answer=answer))

    def record_rejection(self, call: Call, returned: float, code: str) -> None:
        """Record an error that means that the call had no effect."""
        self.calls.append(replace(call, fate=CallOutcome.REFUSED, returned=returned, code=code))

    def record_unknown_outcome(self, call: Call, code: str) -> None:
        """Record that the client cannot know whether the call took effect."""
        self.calls.append(replace(call, fate=CallOutcome.UNKNOWN, code=code))

    def record_exposures(self, exposures: Iterable[Exposure]) -> None:
        """Record bytes that were seen outside the modules."""
        self.exposures.extend(exposures)

    def record_audit_block(self, block: bytes, at: float) -> None:
        """Add the audit records in a block of an audit trail."""
        kind, *fields = msgspec.msgpack.decode(block[LENGTH_PREFIX_BYTES : -MAC_TAG_BYTES - DIGEST_BYTES])
        self.audit = self.audit or []
        if kind == _RECORD_BLOCK_TAG:
            uses = [use for account in fields[0] for use in msgspec.msgpack.decode(account)[-1]]
            self.audit.extend(AuditRecord(format_request_id(use[0]).decode(), at) for use in uses)

    def compute_digest(self) -> bytes:
        """Return a digest of the observed calls and states, in order.

        It is equal for two runs with the same seed. It leaves out hashes of tokens and what derives from them, because
        signatures and encapsulations are random whatever the seed.
        """
        installed = [replace(seen, token=b"", predecessor=b"") for seen in self.installed]
        facts = [self.calls, self.ended, installed, self.audit, self.closing]
        return sha256(msgspec.msgpack.encode(facts, order="deterministic")).digest()
