"""The vectors for the messages that services send one another."""

import json
from collections.abc import Callable
from pathlib import Path

import pytest

from keystead.core.audit import archiving
from keystead.core.protocols import authentication, links
from keystead.core.protocols import root_escrow as root_keeping
from keystead.core.protocols.coordination import REQUEST_CODEC, RESPONSE_CODEC, ROTATION_COMMAND_CODEC
from keystead.core.protocols.monitoring import REPORT_CODEC
from keystead.errors import Refusal

VECTOR_DIRECTORY = Path(__file__).parent.parent.parent / "spec" / "vectors"
DECODERS: dict[str, Callable[[bytes], object]] = {
    "service": authentication.decode_message_to_authentication_service,
    "front end": authentication.decode_message_to_front_end,
    "other service": authentication.decode_message_from_other_host,
    "storage service": authentication.decode_message_to_storage_service,
    "key store service": authentication.decode_message_to_key_store_service,
    "coordinator": REQUEST_CODEC.decode,
    "operator": RESPONSE_CODEC.decode,
    "signature": ROTATION_COMMAND_CODEC.decode,
    "keeper": root_keeping.REQUEST_CODEC.decode,
    "kept module": root_keeping.RESPONSE_CODEC.decode,
    "link": links.OPENING_MESSAGE_CODEC.decode,
    "exchange": links.MESSAGE_CODEC.decode,
    "trail": archiving.REQUEST_CODEC.decode,
    "archiver": archiving.RESPONSE_CODEC.decode,
    "acknowledgement": archiving.ACKNOWLEDGEMENT_CODEC.decode,
    "monitor": REPORT_CODEC.decode,
}
VECTORS: list[dict[str, str]] = [
    vector
    for name in ("authentication", "coordination", "rotation", "root-keeping", "links", "audit-archive", "monitoring")
    for vector in json.loads((VECTOR_DIRECTORY / f"{name}.json").read_text())
]


@pytest.mark.parametrize("vector", VECTORS, ids=lambda vector: f"{vector['to']}: {vector['name']}")
def test_each_vector_has_its_outcome(vector: dict[str, str]) -> None:
    """The receiver decodes the message, or refuses it with the vector's error."""
    assert compute_outcome(vector) == vector["outcome"]


def compute_outcome(vector: dict[str, str]) -> str:
    """Return ``ok`` or the name of the error."""
    try:
        DECODERS[vector["to"]](bytes.fromhex(vector["message"]))
    except Refusal as refusal:
        return type(refusal).__name__
    return "ok"
