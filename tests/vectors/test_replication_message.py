"""The vectors of ``spec/multi-region.md``."""

import json
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from keystead.core.domain.state import DomainState, MemberRole
from keystead.core.replication.message import MESSAGE_CODEC, RegionAddress, decrypt_material, verify_message
from keystead.errors import NotAMember, Refusal
from keystead.identifiers import ModuleId
from keystead.primitives.hpke import RecipientKey
from keystead.primitives.secret import Secret
from tests.simulators.shredded_key import verify_domain_states

VECTORS: dict[str, Any] = json.loads((Path(__file__).parents[2] / "spec/vectors/replication-message.json").read_text())
LOCAL_REGION = RegionAddress(VECTORS["region"], bytes.fromhex(VECTORS["domain"]))


def load_sender_domain() -> DomainState:
    """Return the sender's domain."""
    *_, state = verify_domain_states(
        bytes.fromhex(VECTORS["genesis"]), list(map(bytes.fromhex, VECTORS["tokens"]))
    ).values()
    return state


def test_a_message_of_an_inactive_member_is_refused() -> None:
    """Recovery members are offline, and send no replication messages."""
    offline = replace(
        load_sender_domain(),
        members=tuple([replace(one, role=MemberRole.RECOVERY) for one in load_sender_domain().members]),
    )
    with pytest.raises(NotAMember):
        verify_message(bytes.fromhex(VECTORS["letter"]), LOCAL_REGION, offline)


def test_a_member_without_a_package_gets_no_material() -> None:
    """It joined after the message was written. Other members can open their packages."""
    replication_message = MESSAGE_CODEC.decode(bytes.fromhex(VECTORS["letter"]))
    key = RecipientKey.from_secret(Secret.from_buffer(bytearray.fromhex(VECTORS["sealing_key"])))
    with pytest.raises(NotAMember):
        decrypt_material(replication_message, ModuleId(bytes(16)), key)


@pytest.mark.parametrize("vector", VECTORS["vectors"], ids=lambda vector: vector["name"])
def test_each_message_has_its_outcome(vector: dict[str, Any]) -> None:
    """A valid message is accepted, and the addressed member gets its material."""
    replication_message = bytes.fromhex(VECTORS["letter"])
    for position, taken, put in vector["edits"]:
        replication_message = (
            replication_message[:position] + bytes.fromhex(put) + replication_message[position + taken :]
        )
    outcome, found = "ok", b""
    try:
        decoded, _ = verify_message(replication_message, LOCAL_REGION, load_sender_domain())
        key = RecipientKey.from_secret(Secret.from_buffer(bytearray.fromhex(VECTORS["sealing_key"])))
        (material,) = decrypt_material(decoded, ModuleId(bytes.fromhex(VECTORS["member"])), key)
        found = bytes(material.view)
    except Refusal as refusal:
        outcome = type(refusal).__name__
    assert outcome == vector["outcome"]
    assert found.hex() == (VECTORS["material"] if outcome == "ok" else "")
