"""Makes a real receipt for the vectors of ``spec/shredding.md``: ``python -m tools.make_receipt_fixture``.

ML-DSA signatures and HPKE encapsulations are random, so the output is different each time.
"""

import json
from pathlib import Path
from typing import Final

from tests.simulators.shredded_key import ShreddedKey

FIXTURE: Final = Path(__file__).parent / "receipt_fixture.json"


def build_fixture() -> dict[str, object]:
    """Return a domain's documents, and the receipt for a key that was shredded there."""
    shredded = ShreddedKey().rotate()
    return {
        "genesis": shredded.domain.genesis.hex(),
        "tokens": [token.hex() for token in shredded.tokens],
        "receipt": shredded.collect_signed_receipt().hex(),
    }


if __name__ == "__main__":
    FIXTURE.write_text(json.dumps(build_fixture(), indent=1) + "\n")
