"""A simulated customer who imports key material, with any wrapping algorithm."""

from typing import Any

from keystead.identifiers import KeyId
from tests.simulators.key_import import OAEP_256, wrap_key_material
from tests.simulators.operations import SimulatedService

FIRST_MATERIAL = b"the first material of the key..."
SECOND_MATERIAL = b"the second material of the key.."
THIRD_MATERIAL = b"the third material of the key..."
ONE_DAY_MS = 86_400_000
NO_EXPIRATION: dict[str, Any] = {"expiration_model": "KEY_MATERIAL_DOES_NOT_EXPIRE"}
KEY_PARAMETERS: dict[str, dict[str, str]] = {
    "symmetric": {},
    "mac": {"key_spec": "HMAC_256", "key_usage": "GENERATE_VERIFY_MAC"},
    "curve": {"key_spec": "ECC_NIST_P256", "key_usage": "SIGN_VERIFY"},
    "RSA": {"key_spec": "RSA_2048", "key_usage": "SIGN_VERIFY"},
}


class Importer:
    """A customer of a simulated service, by default one of its own."""

    def __init__(self, service: SimulatedService | None = None) -> None:
        self.service = service or SimulatedService()
        self.call = self.service.call

    def create_pending_key(self, **members: Any) -> KeyId:
        """Return a new key without material."""
        return self.service.create(origin="EXTERNAL", **members)

    def create_key_with_material(self, material: bytes = FIRST_MATERIAL, **members: Any) -> KeyId:
        """Return a new key with this material, which does not expire."""
        key_id = self.create_pending_key(**members)
        self.put(key_id, material, **NO_EXPIRATION)
        return key_id

    def get_import_parameters(self, key_id: str, algorithm: str = OAEP_256, spec: str = "RSA_2048") -> Any:
        """Return an import token and a wrapping key."""
        return self.call("GetParametersForImport", key_id=key_id, wrapping_algorithm=algorithm, wrapping_key_spec=spec)

    def put(
        self, key_id: str, material: bytes, algorithm: str = OAEP_256, spec: str = "RSA_2048", /, **members: Any
    ) -> Any:
        """Wrap and import material."""
        given = self.get_import_parameters(key_id, algorithm, spec)
        return self.send(
            key_id, given.import_token, wrap_key_material(given.public_key, algorithm, material), **members
        )

    def send(self, key_id: str, token: bytes, wrapped: bytes, **members: Any) -> Any:
        """Import wrapped material."""
        return self.call(
            "ImportKeyMaterial", key_id=key_id, import_token=token, encrypted_key_material=wrapped, **members
        )

    def add(self, key_id: str, material: bytes, **members: Any) -> Any:
        """Import material that becomes current with the next rotation."""
        return self.put(key_id, material, import_type="NEW_KEY_MATERIAL", **(NO_EXPIRATION | members))

    def remove(self, key_id: str, **members: Any) -> Any:
        """Delete material."""
        return self.call("DeleteImportedKeyMaterial", key_id=key_id, **members)

    def describe(self, key_id: str) -> Any:
        """Return the key's description."""
        return self.call("DescribeKey", key_id=key_id).key_metadata

    def get_key_state(self, key_id: str) -> str:
        """Return the key state."""
        return str(self.describe(key_id).key_state)

    def list_materials(self, key_id: str) -> list[Any]:
        """List all materials of a key."""
        listed = self.call("ListKeyRotations", key_id=key_id, include_key_material="ALL_KEY_MATERIAL").rotations
        return list(listed)
