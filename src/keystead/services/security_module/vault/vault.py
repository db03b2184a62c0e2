"""Cryptographic operations with customers' keys. Callers must have authorized the request.

Keys are stored outside the module as key tokens, sealed under a domain key and bound to their account, region, key id,
version and usage. To use a key, the vault opens its token, prepares the key for the cipher, and wipes the raw material.
Prepared keys are cached for the current frame only: ``discard_prepared_keys`` runs after every message. The only cache
that lasts longer has parsed tokens, which are still encrypted.

A symmetric key never encrypts data directly. Each ciphertext has a random nonce, from which its own message key is
derived (M10). The ciphertexts of a batch form a *series*: they share one message key and are numbered.

The vault never returns a key in plaintext, except for data keys that the customer requested, and material that the
caller seals under another key.
"""

from collections import OrderedDict
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from functools import partial
from itertools import count
from typing import Final, TypeAlias

from keystead.core.format_level import PermittedLevel
from keystead.core.keys import vault
from keystead.core.keys.metadata import PENDING, KeyMetadata, KeyVersion, Suspension
from keystead.core.keys.record import KeyRecord, OpenedKey, TokenChange, open_record
from keystead.core.keys.specs import kind
from keystead.core.ports import Buffer, Randomness
from keystead.core.protocols.aws_json.shapes import DataKeyPairSpec, KeySpec
from keystead.core.tokens import ciphertext_blob, import_token, key_token
from keystead.core.tokens.ciphertext_blob import SERIES_FORMAT, CiphertextBlob, binding, series_number
from keystead.core.tokens.envelope import Envelope, SealedClass
from keystead.core.tokens.import_token import ImportClaims
from keystead.core.tokens.key_token import SECRET_SIZES, material_id, material_sizes
from keystead.errors import FormatError, RecordError, SealError
from keystead.identifiers import DomainKeyId, KeyId
from keystead.primitives import private_keys, public_keys, wrapping
from keystead.primitives.digest import authentication_code
from keystead.primitives.labels import Label
from keystead.primitives.opening import open_into, open_key
from keystead.primitives.private_keys import PrivateKey
from keystead.primitives.sealing import (
    NONCE,
    OVERHEAD,
    Key,
    MessageKey,
    PreparedKey,
    message_key,
    prepare_key,
    seal,
    unseal,
)
from keystead.primitives.secret import Secret, wipe
from keystead.primitives.wrapping import unwrap
from keystead.services.security_module.membership.domain_keys import DomainKeys
from keystead.services.security_module.vault.handover import HandedOverTokens
from keystead.services.security_module.vault.hsm_keys import HsmKeys
from keystead.services.security_module.vault.key_tokens import TokenSealer, binding_of
from keystead.services.security_module.vault.rsa_keys import RsaKeys

MATERIAL: Final = SECRET_SIZES["SYMMETRIC_DEFAULT"]
CAPACITY: Final = 4096
_SERIES_LEVEL: Final = 2
"""The format level that introduced series of ciphertexts."""
_MOST_NONCES: Final = 64
_WIPED: Final = bytes(MATERIAL)
KeyTokenParts: TypeAlias = tuple[DomainKeyId, bytes, bytes, bytes]
"""The domain key id, nonce, sealed material and associated data of a key token."""


class _Series:
    """The ciphertexts of one batch under one key version. They share a message key, and each has its own number."""

    def __init__(self, key: Key, header: bytes, nonce: bytes) -> None:
        """Start a series. Every blob begins with ``header``; ``nonce`` must never have been used with this key."""
        self._key = MessageKey(key, Label.CIPHERTEXT_SERIES, nonce)
        self._begin = header + nonce
        self._numbers = count()

    def encrypt(self, bound: bytes, plaintext: Buffer) -> bytes:
        """Return the next ciphertext blob; raises OverflowError instead of using a number twice."""
        number = next(self._numbers)
        return b"%b%b%b" % (self._begin, series_number(number), self._key.seal(plaintext, bound, number))


class SuspendedTokens:
    """Seals and opens the key tokens of suspended keys: material under the owner's key, then under a domain key.

    The caller supplies the owner's key each time; it is never stored.
    """

    def __init__(self, domain_keys: DomainKeys, randomness: Randomness) -> None:
        """Use these domain keys for the outer layer."""
        self._layer = TokenSealer(domain_keys, SealedClass.SUSPENDED_KEY_TOKEN)
        self._randomness = randomness

    def seal(self, metadata: KeyMetadata, version: int, under: PreparedKey, material: Secret) -> TokenChange:
        """Return the token with the material of a version."""
        nonce = self._randomness.token(NONCE)
        sealed = seal(under, Label.SUSPENDED_MATERIAL, nonce, material.view, binding_of(metadata, version))
        return self._layer.seal(metadata, version, nonce + sealed)

    def open(self, key: OpenedKey, version: int, under: PreparedKey) -> Secret:
        """Return the material of a version, which the caller wipes.

        Raises SealError if ``lock_key`` is not the owner's key, and RecordError if the outer layer does not open.
        """
        with self._layer.open(key, version) as content:
            locked = bytes(content.view)
        return open_key(
            under, Label.SUSPENDED_MATERIAL, locked[:NONCE], locked[NONCE:], binding_of(key.metadata, version)
        )

    def rewrap(self, key: OpenedKey, version: int) -> TokenChange:
        """Return the token under the newest domain key, its inner layer unopened; raises RecordError."""
        return self._layer.rewrap(key, version)


class DomainVault:
    """Implements ``Vault`` for operations. Owned by the event loop.

    Holds prepared keys until ``discard_prepared_keys``, which is called after every message.
    """

    def __init__(self, domain_keys: DomainKeys, randomness: Randomness, rsa_keys: RsaKeys, hsm_keys: HsmKeys) -> None:
        """Seal under these domain keys."""
        self._domain_keys = domain_keys
        self._randomness = randomness
        self._rsa_keys = rsa_keys
        self._hsm_keys = hsm_keys
        self._suspended = SuspendedTokens(domain_keys, randomness)
        self._handover = HandedOverTokens(domain_keys, randomness, self.material, self._key_token)
        self._customer_key = Secret.blank(MATERIAL)
        self._in_clear = self._customer_key.view
        self._tokens: OrderedDict[tuple[bytes, bytes], KeyTokenParts] = OrderedDict()
        self._symmetric_keys: dict[tuple[bytes, bytes], Key] = {}
        self._private_keys: dict[tuple[bytes, bytes], PrivateKey] = {}
        self._message_keys: dict[tuple[Key, bytes], MessageKey] = {}
        """The message keys of the series that the current message has decrypted, by key and nonce."""
        self._series: dict[Key, _Series] | None = None
        """The series of the current batch, by key; None outside a batch."""
        self._nonces: list[bytes] = []
        """Unused random nonces, drawn for the current message."""
        self._draw = 1
        self.permitted_level = PermittedLevel()
        """The format level of the records that may be written."""

    @property
    def newest(self) -> DomainKeyId:
        """The domain key that new objects are sealed under; raises NoDomain."""
        return self._domain_keys.newest

    @property
    def handover(self) -> HandedOverTokens:
        """Hands keys over to their owners."""
        return self._handover

    def forget(self) -> None:
        """Clear all caches, because the domain keys changed."""
        self._tokens.clear()
        self.discard_prepared_keys()

    def discard_prepared_keys(self) -> None:
        """Discard the keys that were prepared for the current message."""
        self._domain_keys.discard_prepared_keys()
        self._symmetric_keys.clear()
        self._private_keys.clear()
        self._message_keys.clear()
        self._discard_nonces()

    def encryptor(self, key: OpenedKey, encryption_context: Mapping[str, str]) -> Callable[[Buffer], bytes]:
        """Return a function that encrypts a plaintext to a ciphertext blob.

        It may be called repeatedly within a request.
        """
        metadata = key.metadata
        version = metadata.newest.number
        ready = self._symmetric_key(key, version)
        # Another region may still have modules that cannot read a series.
        if self._series is not None and metadata.multi_region is None:
            header = ciphertext_blob.header(metadata.key_id, version, SERIES_FORMAT)
            series = self._series.get(ready) or self._series.setdefault(ready, _Series(ready, header, self._nonce()))
            return partial(series.encrypt, binding(metadata.key_id, version, encryption_context, SERIES_FORMAT))
        header = ciphertext_blob.header(metadata.key_id, version)
        bound = binding(metadata.key_id, version, encryption_context)

        def encrypt(plaintext: Buffer) -> bytes:
            nonce = self._nonce()
            return b"%b%b%b" % (header, nonce, seal(ready, Label.CUSTOMER_CIPHERTEXT, nonce, plaintext, bound))

        return encrypt

    @contextmanager
    def series(self) -> Iterator[None]:
        """Let ciphertexts under the same key version share a message key until the end of the block."""
        self._series = {} if self.permitted_level.allows(_SERIES_LEVEL) else None
        try:
            yield
        finally:
            self._series = None

    def decrypt(self, key: OpenedKey, blob: CiphertextBlob, encryption_context: Mapping[str, str]) -> bytearray:
        """Return the plaintext of a blob in a buffer that the caller wipes; raises SealError, RecordError."""
        plaintext = bytearray(max(0, len(blob.sealed) - OVERHEAD))
        ready = self._symmetric_key(key, key.metadata.held_as(blob.version))
        if blob.number is None:
            opening = message_key(ready, Label.CUSTOMER_CIPHERTEXT, blob.nonce)
        else:
            opening = self._message_keys.get((ready, blob.nonce)) or self._message_keys.setdefault(
                (ready, blob.nonce), message_key(ready, Label.CIPHERTEXT_SERIES, blob.nonce)
            )
        # Authenticates the key id, version and encryption context, so a caller cannot decrypt under a context that a
        # policy allows but the ciphertext does not have.
        open_into(opening, blob.sealed, blob.aad(encryption_context), memoryview(plaintext), blob.number or 0)
        return plaintext

    def generate(self, size: int) -> bytearray:
        """Return fresh random bytes in a buffer that the caller wipes."""
        fresh = bytearray(size)
        self._randomness.fill(fresh)
        self._discard_nonces()
        return fresh

    def new_token(self, metadata: KeyMetadata, version: int) -> vault.NewToken:
        """Generate the material of a key version, and return its key token."""
        if metadata.is_in_hsms:
            return self._hsm_keys.generate(metadata, version)
        with self._fresh(metadata.spec) as secret:
            return self.seal_material(metadata, version, _identified(metadata.spec, metadata.key_id, secret))

    def new_wrapping_key(self, metadata: KeyMetadata, claims: ImportClaims) -> vault.WrappingKey:
        """Generate an RSA key for importing material. Its token is bound to this key and these claims."""
        with self._rsa_keys.take(claims.spec) as private_key:
            public_key = private_keys.public_of(claims.spec, private_key.view)
            content = import_token.content(claims, private_key.view)
        binding = import_token.binding(metadata.account, metadata.region, metadata.key_id)
        return vault.WrappingKey(
            public_key, self._domain_keys.seal_and_wipe(SealedClass.IMPORT_TOKEN, content, binding)
        )

    def open_import_token(self, metadata: KeyMetadata, token: bytes) -> vault.ImportToken:
        """Return the content of an import token; raises RetiredKey, FormatError, SealError.

        Does not check the expiry.
        """
        binding = import_token.binding(metadata.account, metadata.region, metadata.key_id)
        with self._domain_keys.open(SealedClass.IMPORT_TOKEN, token, binding) as packed:
            claims, private_key = import_token.parse_content(packed.view)
            taken = Secret.blank(len(private_key))
            taken.view[:] = private_key
            return vault.ImportToken(claims, taken)

    def unwrap(self, metadata: KeyMetadata, token: vault.ImportToken, wrapped: bytes) -> vault.Material:
        """Return imported material.

        Raises SealError if it does not decrypt, FormatError if it is not of the key's spec.
        """
        claims = token.claims
        unwrapped = unwrap(claims.spec, token.private_key.view, claims.algorithm, wrapped)
        try:
            secret = Secret.from_buffer(parse_imported_material(metadata.spec, unwrapped, self._rsa_keys.check))
        finally:
            wipe(unwrapped)
        return _identified(metadata.spec, metadata.key_id, secret)

    def received(self, spec: KeySpec, key_id: KeyId, secret: Secret) -> vault.Material:
        """Validate key material that another domain sent; raises FormatError if it does not match the spec."""
        if len(secret) not in material_sizes(spec):
            raise FormatError("material of the wrong size")
        if kind(spec) == "pair":
            # Keys are not validated again when they are used, so a malformed private key must never get into a key
            # token.
            check = self._rsa_keys.check if spec in private_keys.RSA_BITS else private_keys.check
            check(spec, secret.view)
        return _identified(spec, key_id, secret)

    def material(self, key: OpenedKey, version: int) -> Secret:
        """Return the material of a version, which the caller wipes.

        Only for sealing it under another key. Raises RecordError if the token is missing or does not open.
        """
        try:
            domain_key, nonce, sealed, aad = _parts(key, version, key.token(version))
            return open_key(self._domain_keys.ready(domain_key), Label.KEY_TOKEN, nonce, sealed, aad)
        except (FormatError, SealError) as error:
            raise RecordError("the key token does not open for this key") from error

    def seal_material(self, metadata: KeyMetadata, version: int, material: vault.Material) -> vault.NewToken:
        """Return a key token with this material."""
        return vault.NewToken(self._key_token(metadata, version, material.secret), material.id, material.public_key)

    def new_pair(self, spec: DataKeyPairSpec) -> vault.NewPair:
        """Return a new data key pair."""
        with self._fresh(spec) as material:
            self._discard_nonces()
            public_key = private_keys.public_of(spec, material.view)
            return vault.NewPair(private_keys.written(spec, material.view), public_key)

    def compute_mac(self, key: OpenedKey, algorithm: str, message: Buffer) -> bytes:
        """Return the MAC of a message under an HMAC key."""
        with self._opened(key) as material:
            return authentication_code(material.view, algorithm, message)

    def sign(self, key: OpenedKey, algorithm: str, message_type: str, message: Buffer) -> bytes:
        """Return the signature of a message."""
        return self._private_key(key).sign(algorithm, message_type, message)

    def encrypt_to(self, public_key: bytes, algorithm: str, plaintext: Buffer) -> bytes:
        """Return the plaintext encrypted to an RSA public key; raises SealError if it is too long."""
        return public_keys.encrypt(public_key, algorithm, plaintext)

    def decrypt_with(self, key: OpenedKey, algorithm: str, ciphertext: bytes) -> bytearray:
        """Return the plaintext of an RSA ciphertext; raises SealError."""
        return self._private_key(key).decrypt(algorithm, ciphertext)

    def agree(self, key: OpenedKey, public_key: bytes) -> bytearray:
        """Return the shared secret of a key agreement; raises FormatError for an invalid public key."""
        return self._private_key(key).agree(public_key)

    def encapsulate(self, public_key: bytes) -> tuple[bytearray, bytes]:
        """Return a new shared secret and its encapsulation to an ML-KEM public key."""
        return public_keys.encapsulate(public_key)

    def decapsulate(self, key: OpenedKey, encapsulated: bytes) -> bytearray:
        """Return the shared secret; raises SealError if the encapsulation has the wrong length."""
        return self._private_key(key).decapsulate(encapsulated)

    def require_level(self, level: int) -> None:
        """Raise NeedsHigherLevel or NotReady unless records of this format level may be written."""
        self.permitted_level.require(level)

    def seal_head(self, written: bytes) -> vault.SealedHead:
        """Return the metadata record, sealed under the newest domain key."""
        domain_key, sealed = self._domain_keys.seal(SealedClass.KEY_HEAD, written, b"")
        return vault.SealedHead(domain_key, sealed)

    def open_head(self, sealed: bytes) -> bytes:
        """Return the metadata record; raises RecordError if it does not open."""
        try:
            envelope = Envelope.decode(sealed, SealedClass.KEY_HEAD)
            key = self._domain_keys.ready(envelope.domain_key)
            return unseal(key, Label.KEY_HEAD, envelope.nonce, envelope.sealed, envelope.aad(b""))
        except (FormatError, SealError) as error:
            raise RecordError("the metadata record does not open") from error

    def open_record(self, record: KeyRecord) -> OpenedKey:
        """Return the key of a record; raises RecordError if it does not open, or its parts do not belong together."""
        return open_record(self.open_head(record.head), record)

    def rewrap_token(self, key: OpenedKey, version: int) -> TokenChange:
        """Return a version's token under the newest domain key; raises RecordError."""
        suspended = key.metadata.suspended
        if suspended is not None:
            return (self._handover if suspended.is_handed_over else self._suspended).rewrap(key, version)
        return (
            self._hsm_keys.rewrap(key, version) if key.metadata.is_in_hsms else self._rewrapped(key, version, version)
        )

    def suspend(self, key: OpenedKey, public_key: bytes) -> vault.SuspendedMaterial:
        """Seal the material of every version under a new key, wrapped for the owner's RSA key.

        Raises FormatError, RecordError.
        """
        owner = wrapping.owner_key_digest(public_key)
        under, lock = wrapping.wrap_new_key(public_key, self._randomness)
        tokens = []
        with under:
            ready = prepare_key(under.view)
            for version in filter(_is_there, key.metadata.versions):
                with self.material(key, version.number) as material:
                    tokens.append(self._suspended.seal(key.metadata, version.number, ready, material))
        return vault.SuspendedMaterial(owner, lock, tuple(tokens))

    def unlock(self, suspended: Suspension, private_key: bytes) -> Secret:
        """Return the key that the owner's private key unwraps; raises FormatError, SealError, ServiceError."""
        return wrapping.unwrap_for_owner(private_key, suspended.lock, suspended.holder, self._rsa_keys.check)

    def reinstate(self, key: OpenedKey, lock_key: Secret) -> tuple[TokenChange, ...]:
        """Return regular key tokens for every version of a suspended key; raises SealError, RecordError."""
        ready = prepare_key(lock_key.view)
        tokens = []
        for version in filter(_is_there, key.metadata.versions):
            with self._suspended.open(key, version.number, ready) as material:
                tokens.append(self._key_token(key.metadata, version.number, material))
        return tuple(tokens)

    def promote(self, key: OpenedKey, version: int) -> TokenChange:
        """Return the pending material as the token of this version; raises RecordError."""
        return self._rewrapped(key, PENDING, version)

    def _discard_nonces(self) -> None:
        """Discard the nonces drawn in advance, before a freshly generated secret is encrypted.

        A clone of this process, such as a copied virtual machine, generates different secrets but has the same unused
        nonces. Encrypting both secrets under one nonce would reuse a message key.
        """
        self._nonces.clear()
        self._draw = 1
        self._series = None

    def _nonce(self) -> bytes:
        """Return a random nonce. Nonces are drawn in growing batches, because each draw is a system call."""
        if not self._nonces:
            drawn = self._randomness.token(NONCE * self._draw)
            self._nonces = [drawn[start : start + NONCE] for start in range(0, len(drawn), NONCE)]
            self._draw = min(4 * self._draw, _MOST_NONCES)
        return self._nonces.pop()

    def _rewrapped(self, key: OpenedKey, version: int, becomes: int) -> TokenChange:
        # Bypass the cache: a rotation reads each token once, and would evict those in use.
        with self.material(key, version) as material:
            return self._key_token(key.metadata, becomes, material)

    def _key_token(self, metadata: KeyMetadata, version: int, material: Secret) -> TokenChange:
        binding = key_token.binding(metadata.account, metadata.region, metadata.key_id, version, metadata.usage)
        domain_key, token = self._domain_keys.seal(SealedClass.KEY_TOKEN, material.view, binding)
        return TokenChange(version, domain_key, token)

    def _fresh(self, spec: KeySpec | DataKeyPairSpec) -> Secret:
        """Generate material for a key of this spec."""
        if spec in private_keys.RSA_BITS:
            return self._rsa_keys.take(spec)
        if spec in SECRET_SIZES:
            return Secret.random(SECRET_SIZES[spec], self._randomness)
        return private_keys.generate(spec, self._randomness)

    def _symmetric_key(self, key: OpenedKey, version: int) -> Key:
        """Return a version's prepared symmetric key, or the one in the module's device.

        Preparing it takes longer than one encryption, so it is cached for the rest of the message.
        """
        place = (key.sealed, key.token(version))
        ready = self._symmetric_keys.get(place)
        if ready is None:
            is_here = not key.metadata.is_in_hsms
            ready = self._opened_ready(key, version, place) if is_here else self._hsm_keys.open(key, version)
            self._symmetric_keys[place] = ready
        return ready

    def _private_key(self, key: OpenedKey) -> PrivateKey:
        """Return the newest version's prepared private key.

        Preparing it takes longer than an elliptic-curve signature, so it is cached for the rest of the message.
        """
        place = (key.sealed, key.token(key.metadata.newest.number))
        found = self._private_keys.get(place)
        if found is None:
            with self._opened(key) as material:
                found = self._private_keys[place] = PrivateKey(key.metadata.spec, material.view)
        return found

    def _opened(self, key: OpenedKey) -> Secret:
        return self.material(key, key.metadata.newest.number)

    def _opened_ready(self, key: OpenedKey, version: int, place: tuple[bytes, bytes]) -> PreparedKey:
        """Open a key token and prepare its key.

        The raw material passes through one reused buffer, which is wiped here.
        """
        material = self._in_clear
        try:
            domain_key, nonce, sealed, aad = self._tokens.get(place) or self._token(key, version, place)
            open_into(message_key(self._domain_keys.ready(domain_key), Label.KEY_TOKEN, nonce), sealed, aad, material)
            return prepare_key(material)
        except (FormatError, SealError) as error:
            raise RecordError("the key token does not open for this key") from error
        finally:
            material[:] = _WIPED

    def _token(self, key: OpenedKey, version: int, place: tuple[bytes, bytes]) -> KeyTokenParts:
        """Parse a key token and cache the result, which contains no secret."""
        token = _parts(key, version, place[1])
        if len(self._tokens) >= CAPACITY:
            self._tokens.popitem(last=False)
        self._tokens[place] = token
        return token


def parse_imported_material(
    spec: KeySpec, unwrapped: bytearray, check_rsa: Callable[[str, Buffer], None] = private_keys.check
) -> bytearray:
    """Return unwrapped bytes as material of this spec, in a buffer that the caller wipes; raises FormatError."""
    if spec in private_keys.RSA_BITS:
        check_rsa(spec, unwrapped)
        material = private_keys.written(spec, unwrapped)
    else:
        material = private_keys.imported(spec, unwrapped) if kind(spec) == "pair" else bytearray(unwrapped)
    if len(material) not in material_sizes(spec):  # an RSA key whose private exponent is longer than its modulus
        wipe(material)
        raise FormatError("material of the wrong size")
    return material


def _is_there(version: KeyVersion) -> bool:
    return version.is_there


def _identified(spec: KeySpec, key_id: KeyId, secret: Secret) -> vault.Material:
    public_key = private_keys.public_of(spec, secret.view) if kind(spec) == "pair" else b""
    return vault.Material(secret, material_id(key_id, secret.view, public_key), public_key)


def _parts(key: OpenedKey, version: int, encoded: bytes) -> KeyTokenParts:
    metadata = key.metadata
    envelope = Envelope.decode(encoded, SealedClass.KEY_TOKEN)
    aad = envelope.aad(key_token.binding(metadata.account, metadata.region, metadata.key_id, version, metadata.usage))
    return envelope.domain_key, envelope.nonce, envelope.sealed, aad
