"""The vectors of ``spec/module-files.md``, sections 1 and 2."""

import json
from pathlib import Path

import pytest

from keystead.errors import OperatorError
from keystead.services.security_module.state.root_slot import RootSecretsInFiles
from keystead.services.security_module.state.store import MEMBERSHIP_RECORD_CODEC, open_state_store
from tests.simulators.simulated_host import MemoryDisk, SeededRandomness

FILE = Path(__file__).parents[2] / "spec" / "vectors" / "module-files.json"
VECTORS = {vector["name"]: vector for vector in json.loads(FILE.read_text())}


@pytest.mark.parametrize("name", VECTORS)
def test_vector(name: str) -> None:
    """A valid disk opens, and other generations of the root secret are removed.

    Any other disk is refused and unchanged.
    """
    vector = VECTORS[name]
    randomness = SeededRandomness(1, "module")
    disk = MemoryDisk(randomness)
    for file, content in vector["files"].items():
        disk.write(file, bytes.fromhex(content))
    before = disk.snapshot()
    if vector["outcome"] != "ok":
        with pytest.raises(OperatorError):
            open_state_store(RootSecretsInFiles(disk, randomness), disk, randomness)
        assert disk.snapshot() == before
        return
    state_store = open_state_store(RootSecretsInFiles(disk, randomness), disk, randomness)
    found = {
        "signing": state_store.identity.signing.get_secret().view.hex(),
        "sealing": state_store.identity.sealing.get_secret().view.hex(),
        "offered": state_store.offered_key.get_secret().view.hex() if state_store.offered_key else "",
        "position": MEMBERSHIP_RECORD_CODEC.encode(state_store.record).hex() if state_store.record else "",
    }
    assert found == {part: vector[part] for part in found}
    assert disk.snapshot() == {file: before[file] for file in ("root-slot-1", "module.sealed")}
