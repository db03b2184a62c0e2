"""Makes real documents for the vectors of ``spec/bounded-history.md``: ``python -m tools.make_history_fixture``.

ML-DSA signatures and HPKE encapsulations are random, so the output is different each time.
"""

import json
from pathlib import Path
from typing import Final

from tests.simulators.bounded_domain import BoundedDomain

FIXTURE: Final = Path(__file__).parent / "history_fixture.json"


def build_fixture() -> dict[str, object]:
    """Return a pruned domain directory, and a receipt whose version is pruned."""
    domain = BoundedDomain(1).shred_new_key().rotate()
    receipt = domain.make_receipt()
    files = domain.rotate(2).disk.snapshot()
    return {
        "domain": domain.state.domain.hex(),
        "files": {name: files[name].hex() for name in sorted(files)},
        "receipt": receipt.hex(),
    }


if __name__ == "__main__":
    FIXTURE.write_text(json.dumps(build_fixture(), indent=1) + "\n")
