"""Renders an audit entry as the event that a customer sees."""

from typing import Any

import msgspec

from keystead.core.audit.blocks import RecordBlock
from keystead.core.audit.events import build_cloudtrail_event
from keystead.core.audit.reading import TrailReader
from tests.simulators.audit_trails import resume_trail
from tests.simulators.parties import make_module_identity
from tests.simulators.simulated_host import MemoryLog

SIGNING_KEY = make_module_identity("module-1").signing


def render_audit_event(block: RecordBlock) -> dict[str, Any]:
    """Return the event of a block with one use, as it is printed."""
    log = MemoryLog()
    resume_trail(log, SIGNING_KEY).record(block)
    (entry,) = TrailReader().read(log.read(1))
    event: dict[str, Any] = msgspec.json.decode(msgspec.json.encode(build_cloudtrail_event(entry)))
    return event
