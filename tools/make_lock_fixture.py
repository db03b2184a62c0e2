"""Makes the RSA keys and the lock for the vectors of ``spec/suspension.md``: ``python -m tools.make_lock_fixture``.

The library's own randomness makes the output different each time.
"""

import json
from pathlib import Path
from typing import Final

from keystead.primitives.randomness import SystemRandomness
from keystead.primitives.wrapping import generate_suspension_key, validate_owner_public_key
from tests.simulators.fixed_rsa_keys import load_fixed_private_key, load_fixed_public_key

FIXTURE: Final = Path(__file__).parent / "lock_fixture.json"


def build_fixture() -> dict[str, str]:
    """Return an owner's private key, a lock for it with the lock key, and another private key."""
    public = load_fixed_public_key("alice")
    lock_key, lock = generate_suspension_key(public, SystemRandomness())
    with lock_key:
        return {
            "private_key": load_fixed_private_key("alice").hex(),
            "holder": validate_owner_public_key(public).hex(),
            "lock": lock.hex(),
            "lock_key": lock_key.view.hex(),
            "other": load_fixed_private_key("bob").hex(),
        }


if __name__ == "__main__":
    FIXTURE.write_text(json.dumps(build_fixture(), indent=1) + "\n")
