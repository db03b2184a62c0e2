"""Makes a real statement for the vectors of ``spec/erasure-statement.md``: ``python -m tools.make_statement_fixture``.

ML-DSA signatures and HPKE encapsulations are random, so the output is different each time.
"""

import json
from pathlib import Path
from typing import Final

from keystead.core.keys import short_statement
from keystead.core.keys.erasure_summary import compute_statement_fingerprint
from keystead.core.keys.erasure_text import ClaimsAboutCopies
from tests.simulators.shredded_key import ShreddedKey, collect_short_proof

FIXTURE: Final = Path(__file__).parent / "statement_fixture.json"
_CLAIMS: Final = short_statement.OperatorClaims(("Acme",), ClaimsAboutCopies(36_525, 36_539))


def build_fixture() -> dict[str, object]:
    """Return a domain's genesis, and the statement for a key that was shredded there."""
    shredded = ShreddedKey().rotate()
    proof = collect_short_proof(shredded.domain, shredded.record, _CLAIMS)
    statement = short_statement.verify_proof(proof, [compute_statement_fingerprint(shredded.domain.state)])
    return {
        "genesis": shredded.domain.genesis.hex(),
        "statement": short_statement.encode_statement(proof, statement).decode(),
    }


if __name__ == "__main__":
    FIXTURE.write_text(json.dumps(build_fixture(), indent=1) + "\n")
