"""The vectors for root slots with a passphrase in ``spec/module-files.md``."""

import json
from pathlib import Path

import pytest

from keystead.errors import OperatorError
from keystead.primitives.secret import Secret
from keystead.services.security_module.state.root_slot import PassphraseProtectedRootSecrets
from tests.simulators.simulated_host import MemoryDisk, SeededRandomness

FILE = Path(__file__).parents[2] / "spec" / "vectors" / "passphrase-slot.json"
VECTORS = {vector["name"]: vector for vector in json.loads(FILE.read_text())}


@pytest.mark.parametrize("name", VECTORS)
def test_vector(name: str) -> None:
    """The right passphrase opens the secret of its generation, and everything else is refused."""
    vector = VECTORS[name]
    randomness = SeededRandomness(1, "slot")
    disk = MemoryDisk(randomness)
    disk.write("passphrase-slot-1", bytes.fromhex(vector["file"]))
    slot = PassphraseProtectedRootSecrets(disk, randomness, Secret.from_buffer(bytearray.fromhex(vector["passphrase"])))
    if vector["outcome"] != "ok":
        with pytest.raises(OperatorError):
            slot.load_secrets()
        return
    found = {generation: secret.view.hex() for generation, secret in slot.load_secrets().items()}
    assert found == {vector["generation"]: vector["secret"]}
