"""A vault in memory that encrypts exactly as a security module does, under a domain key that tests can read.

``opened`` counts the opened records, so that a test can verify that a request was rejected before any key was used.
"""

from collections.abc import Callable, Mapping
from contextlib import AbstractContextManager, nullcontext
from random import Random

from keystead.core.keys.metadata import PENDING_KEY_VERSION_NUMBER, KeyMetadata, Suspension
from keystead.core.keys.record import KeyTokenChange, VerifiedKeyRecord
from keystead.core.keys.specs import get_material_kind
from keystead.core.keys.vault import (
    DataKeyPair,
    EncryptedKeyMaterialToStore,
    ImportToken,
    PlaintextMaterial,
    SealedKeyMetadata,
    SuspendedMaterial,
    WrappingKey,
)
from keystead.core.ports import Buffer
from keystead.core.protocols.aws_json.shapes import DataKeyPairSpec
from keystead.core.tokens import ciphertext_blob, import_token, key_token
from keystead.core.tokens.ciphertext_blob import CiphertextBlob
from keystead.core.tokens.envelope import Envelope, SealedContentType
from keystead.core.tokens.import_token import KeyImportParameters
from keystead.core.tokens.key_token import SECRET_KEY_BYTES_BY_SPEC, compute_material_id
from keystead.errors import FormatError, RecordError, SealError
from keystead.identifiers import DomainKeyId
from keystead.primitives import private_keys, public_keys, wrapping
from keystead.primitives.digest import compute_hmac
from keystead.primitives.labels import DomainSeparationLabel
from keystead.primitives.private_keys import PrivateKey
from keystead.primitives.sealing import NONCE_BYTES, OVERHEAD_BYTES, seal, unseal
from keystead.primitives.secret import Secret
from keystead.primitives.wrapping import unwrap_imported_material
from keystead.services.security_module.vault.handover import KeyHandoverToOwner
from keystead.services.security_module.vault.vault import parse_imported_material
from tests.simulators import fixed_rsa_keys


class SimulatedVault:
    """Implements ``core.keys.vault.Vault``. Every secret derives from the seed; RSA keys are fixed."""

    def __init__(self, seed: int = 0) -> None:
        self._random = Random(seed)
        self.domain_key_id = DomainKeyId(self._random.randbytes(16))
        self._domain_key = self._random.randbytes(32)
        self.opened = 0
        self.materials: list[bytes] = []
        """The material of every token that was made, in order."""

    @property
    def key_handover_service(self) -> KeyHandoverToOwner:
        """Hands keys over as a security module does."""
        return KeyHandoverToOwner(self, self, self._open_secret, self._seal_secret)

    def seal(self, sealed_class: SealedContentType, content: Buffer, binding: bytes) -> tuple[DomainKeyId, bytes]:
        """Seal under the domain key."""
        return self.domain_key_id, self._seal(sealed_class, bytes(content), binding)

    def decrypt_sealed_object(self, sealed_class: SealedContentType, encoded: bytes, binding: bytes) -> Secret:
        """Open under the domain key."""
        return Secret.from_buffer(bytearray(self._open(sealed_class, encoded, binding)))

    def generate_bytes(self, size: int) -> bytes:
        """Return bytes derived from the seed."""
        return self._random.randbytes(size)

    def _open_secret(self, key: VerifiedKeyRecord, version: int) -> Secret:
        return Secret.from_buffer(bytearray(self._open_material(key, version)))

    def _seal_secret(self, metadata: KeyMetadata, version: int, material: Secret) -> KeyTokenChange:
        return self._seal_key_token(metadata, version, bytes(material.view))

    @property
    def newest_domain_key(self) -> DomainKeyId:
        """The only domain key."""
        return self.domain_key_id

    def make_encryptor(
        self, key: VerifiedKeyRecord, encryption_context: Mapping[str, str]
    ) -> Callable[[Buffer], bytes]:
        """Return a function that encrypts under the newest version."""
        version = key.metadata.newest_version.number
        aad = ciphertext_blob.build_ciphertext_associated_data(key.metadata.key_id, version, encryption_context)
        material = self._open_material(key, version)

        def encrypt(plaintext: Buffer) -> bytes:
            nonce = self._random.randbytes(NONCE_BYTES)
            sealed = seal(material, DomainSeparationLabel.CUSTOMER_CIPHERTEXT, nonce, plaintext, aad)
            return CiphertextBlob(key.metadata.key_id, version, nonce, sealed).encode()

        return encrypt

    def cache_derived_keys_during_batch(self) -> AbstractContextManager[None]:
        """Change nothing: each ciphertext has a message key of its own."""
        return nullcontext()

    def decrypt(self, key: VerifiedKeyRecord, blob: CiphertextBlob, encryption_context: Mapping[str, str]) -> bytearray:
        """Decrypt with the version named in the blob."""
        material = self._open_material(key, key.metadata.map_key_version_to_this_region(blob.version))
        aad = blob.build_aad(encryption_context)
        return bytearray(unseal(material, DomainSeparationLabel.CUSTOMER_CIPHERTEXT, blob.nonce, blob.sealed, aad))

    def generate_random(self, size: int) -> bytearray:
        """Return bytes derived from the seed."""
        return bytearray(self._random.randbytes(size))

    def generate_encrypted_key_material(self, metadata: KeyMetadata, version: int) -> EncryptedKeyMaterialToStore:
        """Seal new material."""
        return self.seal_material(
            metadata,
            version,
            _identify_material(metadata, Secret.from_buffer(bytearray(self._generate_material(metadata.spec)))),
        )

    def generate_wrapping_key(self, metadata: KeyMetadata, claims: KeyImportParameters) -> WrappingKey:
        """Seal a fixed private key for each spec."""
        private_key = fixed_rsa_keys.load_fixed_private_key(spec=claims.spec)
        content = bytes(import_token.encode_content(claims, private_key))
        token = self._seal(SealedContentType.IMPORT_TOKEN, content, _make_import_binding(metadata))
        return WrappingKey(private_keys.derive_public_key(claims.spec, private_key), token)

    def open_import_token(self, metadata: KeyMetadata, token: bytes) -> ImportToken:
        """Open an import token of this key."""
        try:
            packed = bytearray(self._open(SealedContentType.IMPORT_TOKEN, token, _make_import_binding(metadata)))
        except RecordError as error:
            raise SealError("not an import token of this key") from error
        claims, private_key = import_token.parse_content(memoryview(packed))
        return ImportToken(claims, Secret.from_buffer(bytearray(private_key)))

    def unwrap(self, metadata: KeyMetadata, token: ImportToken, wrapped: bytes) -> PlaintextMaterial:
        """Unwrap material and validate it against the spec."""
        unwrapped = unwrap_imported_material(token.claims.spec, token.private_key.view, token.claims.algorithm, wrapped)
        return _identify_material(metadata, Secret.from_buffer(parse_imported_material(metadata.spec, unwrapped)))

    def seal_material(
        self, metadata: KeyMetadata, version: int, material: PlaintextMaterial
    ) -> EncryptedKeyMaterialToStore:
        """Seal imported material."""
        self.materials.append(bytes(material.secret.view))
        change = self._seal_key_token(metadata, version, bytes(material.secret.view))
        return EncryptedKeyMaterialToStore(change, material.id, material.public_key)

    def promote_pending_material(self, key: VerifiedKeyRecord, version: int) -> KeyTokenChange:
        """Seal pending material as a new version."""
        return self._seal_key_token(key.metadata, version, self._open_material(key, PENDING_KEY_VERSION_NUMBER))

    def suspend_key(self, key: VerifiedKeyRecord, public_key: bytes) -> SuspendedMaterial:
        """Encrypt all material under a fresh key, and wrap that key for the owner."""
        owner = wrapping.validate_owner_public_key(public_key)
        under, lock = wrapping.generate_suspension_key(public_key, self)
        tokens = []
        for version in [candidate for candidate in key.metadata.versions if candidate.has_material]:
            binding = _make_binding(key.metadata, version.number)
            material = self._open_material(key, version.number)
            content = seal(under.view, DomainSeparationLabel.SUSPENDED_MATERIAL, bytes(NONCE_BYTES), material, binding)
            token = self._seal(SealedContentType.SUSPENDED_KEY_TOKEN, content, binding)
            tokens.append(KeyTokenChange(version.number, self.domain_key_id, token))
        return SuspendedMaterial(owner, lock, tuple(tokens))

    def decrypt_suspension_key(self, suspended: Suspension, private_key: bytes) -> Secret:
        """Unwrap a suspended key's lock with the owner's private key."""
        return wrapping.unwrap_suspension_key(private_key, suspended.lock, suspended.holder, fixed_rsa_keys.check_once)

    def reinstate_suspended_key(self, key: VerifiedKeyRecord, lock_key: Secret) -> tuple[KeyTokenChange, ...]:
        """Return the material to the domain key."""
        tokens = []
        for version in [candidate for candidate in key.metadata.versions if candidate.has_material]:
            binding = _make_binding(key.metadata, version.number)
            content = self._open(SealedContentType.SUSPENDED_KEY_TOKEN, key.get_token(version.number), binding)
            material = unseal(
                lock_key.view, DomainSeparationLabel.SUSPENDED_MATERIAL, bytes(NONCE_BYTES), content, binding
            )
            tokens.append(self._seal_key_token(key.metadata, version.number, material))
        return tuple(tokens)

    def generate_key_pair(self, spec: DataKeyPairSpec) -> DataKeyPair:
        """Return a new pair."""
        material = self._generate_material(spec)
        return DataKeyPair(private_keys.export_pkcs8(spec, material), private_keys.derive_public_key(spec, material))

    def compute_mac(self, key: VerifiedKeyRecord, algorithm: str, message: Buffer) -> bytes:
        """Return the MAC."""
        return compute_hmac(self._open_newest_material(key), algorithm, message)

    def sign(self, key: VerifiedKeyRecord, algorithm: str, message_type: str, message: Buffer) -> bytes:
        """Return the signature."""
        return PrivateKey(key.metadata.spec, self._open_newest_material(key)).sign(algorithm, message_type, message)

    def encrypt_rsa(self, public_key: bytes, algorithm: str, plaintext: Buffer) -> bytes:
        """Encrypt to an RSA key, with the library's randomness."""
        return public_keys.encrypt(public_key, algorithm, plaintext)

    def decrypt_rsa(self, key: VerifiedKeyRecord, algorithm: str, ciphertext: bytes) -> bytearray:
        """Decrypt with an RSA key."""
        return PrivateKey(key.metadata.spec, self._open_newest_material(key)).decrypt(algorithm, ciphertext)

    def derive_shared_secret(self, key: VerifiedKeyRecord, public_key: bytes) -> bytearray:
        """Derive a shared secret with a peer."""
        return PrivateKey(key.metadata.spec, self._open_newest_material(key)).derive_shared_secret(public_key)

    def encapsulate(self, public_key: bytes) -> tuple[bytearray, bytes]:
        """Encapsulate to an ML-KEM key, with the library's randomness."""
        return public_keys.encapsulate(public_key)

    def decapsulate(self, key: VerifiedKeyRecord, encapsulated: bytes) -> bytearray:
        """Decapsulate."""
        return PrivateKey(key.metadata.spec, self._open_newest_material(key)).decapsulate(encapsulated)

    def fill(self, buffer: bytearray | memoryview) -> None:
        """Fill the buffer with bytes derived from the seed."""
        buffer[:] = self._random.randbytes(len(buffer))

    def _generate_material(self, spec: str) -> bytes:
        if spec in private_keys.RSA_BITS:
            return fixed_rsa_keys.load_fixed_private_key(spec=spec)
        if spec in SECRET_KEY_BYTES_BY_SPEC:
            return self._random.randbytes(SECRET_KEY_BYTES_BY_SPEC[spec])
        with private_keys.generate(spec, self) as fresh:
            return bytes(fresh.view)

    def _open_newest_material(self, key: VerifiedKeyRecord) -> bytes:
        return self._open_material(key, key.metadata.newest_version.number)

    def encrypt_metadata(self, written: bytes) -> SealedKeyMetadata:
        """Seal a head."""
        return SealedKeyMetadata(self.domain_key_id, self._seal(SealedContentType.KEY_HEAD, written, b""))

    def decrypt_metadata(self, sealed: bytes) -> bytes:
        """Return the metadata, or raise RecordError."""
        return self._open(SealedContentType.KEY_HEAD, sealed, b"")

    def _open_material(self, key: VerifiedKeyRecord, version: int) -> bytes:
        return self._open(SealedContentType.KEY_TOKEN, key.get_token(version), _make_binding(key.metadata, version))

    def _seal_key_token(self, metadata: KeyMetadata, version: int, material: bytes) -> KeyTokenChange:
        token = self._seal(SealedContentType.KEY_TOKEN, material, _make_binding(metadata, version))
        return KeyTokenChange(version, self.domain_key_id, token)

    def _seal(self, sealed_class: SealedContentType, content: bytes, binding: bytes) -> bytes:
        nonce = self._random.randbytes(NONCE_BYTES)
        empty = Envelope(sealed_class, self.domain_key_id, nonce, bytes(OVERHEAD_BYTES))
        sealed = seal(self._domain_key, sealed_class.label, nonce, content, empty.build_aad(binding))
        return Envelope(sealed_class, self.domain_key_id, nonce, sealed).encode()

    def _open(self, sealed_class: SealedContentType, encoded: bytes, binding: bytes) -> bytes:
        self.opened += 1
        try:
            envelope = Envelope.decode(encoded, sealed_class)
            aad = envelope.build_aad(binding)
            return unseal(self._domain_key, sealed_class.label, envelope.nonce, envelope.sealed, aad)
        except (FormatError, SealError) as error:
            raise RecordError("does not open under the domain key") from error


def _identify_material(metadata: KeyMetadata, secret: Secret) -> PlaintextMaterial:
    public_key = (
        private_keys.derive_public_key(metadata.spec, secret.view)
        if get_material_kind(metadata.spec) == "pair"
        else b""
    )
    return PlaintextMaterial(secret, compute_material_id(metadata.key_id, secret.view, public_key), public_key)


def _make_binding(metadata: KeyMetadata, version: int) -> bytes:
    return key_token.build_key_token_associated_data(
        metadata.account, metadata.region, metadata.key_id, version, metadata.usage
    )


def _make_import_binding(metadata: KeyMetadata) -> bytes:
    return import_token.build_import_associated_data(metadata.account, metadata.region, metadata.key_id)
