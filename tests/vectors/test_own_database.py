"""The introduction of ``spec/own-database.md`` is made again, and accepted."""

import json
from pathlib import Path

from keystead.core.protocols.introductions import verify_database_host_announcement
from keystead.primitives.openssh import OperatorKey
from tests.simulators.database_hosts import SimulatedHost, make_domain_state
from tests.simulators.simulated_host import SeededRandomness

VECTOR = json.loads((Path(__file__).parents[2] / "spec" / "vectors" / "own-database.json").read_text())


def test_the_introduction_is_as_specified() -> None:
    """Certificates are signed at random, so they are given."""
    host = SimulatedHost(VECTOR["name"], coordinator=OperatorKey.generate(SeededRandomness(0, "coordinator"), ""))
    encoded = host.make_signed_introduction(
        **{name: VECTOR[name].encode() for name in ("server_certificate", "client_certificate")}
    )
    assert (host.coordinator.public_key.to_line(), encoded.hex()) == (VECTOR["coordinator"], VECTOR["introduction"])
    found = verify_database_host_announcement(encoded, host.name, make_domain_state(host))
    assert (found.domain.hex(), found.address) == (VECTOR["domain"], VECTOR["address"])
