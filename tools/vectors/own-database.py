"""Generates the vector of ``spec/own-database.md``. Certificates are signed at random, so they come from a file."""

import json
from pathlib import Path

from keystead.core.protocols.introductions import DATABASE_HOST_ANNOUNCEMENT_CODEC
from keystead.primitives.openssh import OperatorKey
from tests.simulators.database_hosts import SimulatedHost
from tests.simulators.simulated_host import SeededRandomness

_FIXTURE = Path(__file__).parents[1] / "database_fixture.json"


def generate() -> dict[str, str]:
    """Return an introduction, with all that it is made of."""
    certificates = json.loads(_FIXTURE.read_text())
    host = SimulatedHost("host-a", coordinator=OperatorKey.generate(SeededRandomness(0, "coordinator"), ""))
    encoded = host.make_signed_introduction(**{name: text.encode() for name, text in certificates.items()})
    introduction = DATABASE_HOST_ANNOUNCEMENT_CODEC.decode(encoded)
    return {
        "coordinator": host.coordinator.public_key.to_line(),
        "domain": introduction.domain.hex(),
        "name": introduction.name,
        "address": introduction.address,
        **certificates,
        "introduction": encoded.hex(),
    }
