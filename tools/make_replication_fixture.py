"""Makes a real replication message for ``spec/multi-region.md``: ``python -m tools.make_replication_fixture``.

ML-DSA signatures and HPKE encapsulations are random, so the output is different each time.
"""

import json
from pathlib import Path
from typing import Final

from tests.simulators.regions import FAR, NEAR, Regions

FIXTURE: Final = Path(__file__).parent / "replication_fixture.json"


def build_fixture() -> dict[str, object]:
    """Return a message with a new replica's material, the sender's domain, and a member that can open it."""
    regions = Regions()
    key = regions.create_replicated_key(FAR)
    near, far = regions.of[NEAR], regions.of[FAR].domain
    reader, vault = far.hosts[0].module.identity, near.domain.hosts[0].module.vault
    (replication_message,) = [one for one in near.written if len(one) == max(map(len, near.written))][:1]
    with vault.decrypt_material(near.open_key(key), 1) as material:
        return {
            "genesis": near.domain.genesis.hex(),
            "tokens": [token.hex() for token in near.domain.tokens],
            "region": FAR,
            "domain": far.state.domain.hex(),
            "member": reader.id.hex(),
            "sealing_key": bytes(reader.sealing.get_secret().view).hex(),
            "material": bytes(material.view).hex(),
            "letter": replication_message.hex(),
        }


if __name__ == "__main__":
    FIXTURE.write_text(json.dumps(build_fixture(), indent=1) + "\n")
