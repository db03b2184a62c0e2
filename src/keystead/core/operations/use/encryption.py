"""Encrypt, Decrypt and ReEncrypt."""

from collections.abc import Callable, Mapping
from typing import Final

import msgspec
from msgspec.structs import replace

from keystead.core.keys.description import shown_material_id
from keystead.core.keys.metadata import KeyVersion
from keystead.core.keys.record import PUBLIC_KEY, OpenedKey
from keystead.core.keys.specs import SYMMETRIC
from keystead.core.operations.context import OperationContext, OperationResult
from keystead.core.operations.lookup import Keys, Wanted
from keystead.core.operations.preconditions import (
    dry_run_succeeded,
    encryption_context,
    null_at,
    require_fitting_size,
    require_no_encryption_context,
    require_usage,
)
from keystead.core.operations.references import CiphertextNamed, any_reference
from keystead.core.operations.signers import require_signed_destination
from keystead.core.operations.use import double_encryption
from keystead.core.operations.use.secret_delivery import deliver_secret
from keystead.core.ports import Buffer
from keystead.core.protocols.aws_json.shapes import (
    DecryptRequest,
    DecryptResponse,
    EncryptRequest,
    EncryptResponse,
    ReEncryptRequest,
    ReEncryptResponse,
)
from keystead.core.tokens.ciphertext_blob import CiphertextBlob, OuterBlob, ServiceContext, decode_any
from keystead.errors import FormatError, SealError, ServiceError
from keystead.identifiers import AccountId, KeyId, Region
from keystead.primitives.secret import wipe

IGNORE_CIPHERTEXT: Final = "IGNORE_CIPHERTEXT"


class DecryptionSource(msgspec.Struct, frozen=True, gc=False):
    """The decryption parameters of a request. Decrypt and ReEncrypt have the same ones under different names."""

    ciphertext: bytes | None
    context: Mapping[str, str] | None
    key_id: str | None
    algorithm: str | None
    ignored: bool
    """Whether to ignore the ciphertext: a dry run that checks permissions only."""
    key_member: str
    """The name of the request member that identifies the key, for error messages."""


def decrypt_source(request: DecryptRequest) -> DecryptionSource:
    """Return the decryption parameters of a Decrypt request."""
    return DecryptionSource(
        request.ciphertext_blob,
        request.encryption_context,
        request.key_id,
        request.encryption_algorithm,
        _ignores_ciphertext(request),
        "keyId",
    )


def reencrypt_source(request: ReEncryptRequest) -> DecryptionSource:
    """Return the decryption parameters of a ReEncrypt request."""
    return DecryptionSource(
        request.ciphertext_blob,
        request.source_encryption_context,
        request.source_key_id,
        request.source_encryption_algorithm,
        _ignores_ciphertext(request),
        "sourceKeyId",
    )


def _ignores_ciphertext(request: DecryptRequest | ReEncryptRequest) -> bool:
    return bool(request.dry_run and request.dry_run_modifiers)


def want_source(source: DecryptionSource, account: AccountId, region: Region) -> Wanted:
    """Return the lookup for the decryption key: the key that the request names, or else the one in the ciphertext.

    A bare key id that equals the one in the ciphertext adds no information: the key may belong to another account.

    Raises:
        ServiceError: InvalidCiphertextException for a malformed ciphertext; ValidationException without one, or
            without a key id if the ciphertext is ignored.
    """
    if source.ignored:
        if source.key_id is None:
            raise null_at(source.key_member)
        return Wanted(any_reference(source.key_id, account, region), "none")
    if source.ciphertext is None:
        raise null_at("ciphertextBlob")
    named = None if source.key_id is None else any_reference(source.key_id, account, region)
    if named is not None and not _is_symmetric(source.algorithm):
        return Wanted(named, "newest")
    blob = read_blob(source.ciphertext)
    if named is None or source.key_id == blob.key_id:
        return Wanted(CiphertextNamed(region, blob.key_id, named), blob.version)
    return Wanted(named, blob.version)


def read_blob(ciphertext: bytes) -> CiphertextBlob | OuterBlob:
    """Return the decoded ciphertext blob; InvalidCiphertextException without a message if it is malformed."""
    try:
        return decode_any(ciphertext)
    except FormatError as error:
        raise ServiceError("InvalidCiphertextException") from error


def want_for_decrypt(request: DecryptRequest, account: AccountId, region: Region) -> Keys:
    """Return the lookup for the ciphertext's key."""
    return Keys((want_source(decrypt_source(request), account, region),))


def want_for_reencrypt(request: ReEncryptRequest, account: AccountId, region: Region) -> Keys:
    """Return the lookup for the ciphertext's key and the destination key."""
    source = want_source(reencrypt_source(request), account, region)
    return Keys((source, Wanted(any_reference(request.destination_key_id, account, region), "newest")))


def encrypt(context: OperationContext, request: EncryptRequest, keys: tuple[OpenedKey, ...]) -> OperationResult:
    """Encrypt with the newest version of the key."""
    return encryptor(context, request, keys)(request)


def encryptor(
    context: OperationContext, request: EncryptRequest, keys: tuple[OpenedKey, ...]
) -> Callable[[EncryptRequest], OperationResult]:
    """Return a handler for this Encrypt request, and for others that differ only in their plaintext."""
    (key,) = keys
    algorithm = request.encryption_algorithm or SYMMETRIC
    metadata, arn = key.metadata, key.metadata.arn
    require_usage(metadata, "Encrypt", algorithm)
    seal = _encryptor(context, key, algorithm, request.encryption_context)

    def encrypt_one(request: EncryptRequest) -> OperationResult:
        require_fitting_size(metadata, algorithm, len(request.plaintext))
        blob = seal(request.plaintext)
        return OperationResult(EncryptResponse(ciphertext_blob=blob, key_id=arn, encryption_algorithm=algorithm))

    return encrypt_one


def decrypt(context: OperationContext, request: DecryptRequest, keys: tuple[OpenedKey, ...]) -> OperationResult:
    """Decrypt with the key version that the ciphertext names."""
    (key,) = keys
    version, plaintext = _decrypted(context, decrypt_source(request), key)
    delivered = deliver_secret(context, plaintext)
    answer = DecryptResponse(
        key_id=key.metadata.arn,
        plaintext=delivered.plaintext,
        ciphertext_for_recipient=delivered.enveloped,
        encryption_algorithm=request.encryption_algorithm or SYMMETRIC,
        key_material_id=delivered.to_caller(shown_material_id(key.metadata, version)),
    )
    return OperationResult(answer, secrets=delivered.secrets, old_versions=_old_version(key, version))


def _decrypted(context: OperationContext, source: DecryptionSource, key: OpenedKey) -> tuple[KeyVersion, bytearray]:
    """Decrypt like ``decrypt_ciphertext``, but also accept data that a service encrypted for the customer.

    This lets customers read the data keys of their objects without the storage service. Only that service can create
    such ciphertexts, and no other operation accepts them; otherwise a caller could bind one to a different object.
    """
    try:
        return decrypt_ciphertext(context, source, key, "Decrypt")
    except ServiceError as error:
        is_other = not source.context or isinstance(source.context, ServiceContext)
        if error.code != "InvalidCiphertextException" or is_other:
            raise
    of_service = replace(source, context=ServiceContext(source.context or {}))
    return decrypt_ciphertext(context, of_service, key, "Decrypt")


def reencrypt(context: OperationContext, request: ReEncryptRequest, keys: tuple[OpenedKey, ...]) -> OperationResult:
    """Decrypt with one key and encrypt with another. The plaintext does not leave the module."""
    source, destination = keys
    require_signed_destination(context, source, destination, request.destination_key_id)
    _own_blob(source, reencrypt_source(request))  # AWS KMS reports a wrong source key before a wrong destination
    algorithm = request.destination_encryption_algorithm or SYMMETRIC
    require_usage(destination.metadata, "ReEncrypt", algorithm)
    seal = _encryptor(context, destination, algorithm, request.destination_encryption_context)
    version, plaintext = decrypt_ciphertext(context, reencrypt_source(request), source, "ReEncrypt")
    try:
        require_fitting_size(destination.metadata, algorithm, len(plaintext))
        blob = seal(plaintext)
    finally:
        wipe(plaintext)
    return OperationResult(
        ReEncryptResponse(
            ciphertext_blob=blob,
            source_key_id=source.metadata.arn,
            key_id=destination.metadata.arn,
            source_encryption_algorithm=request.source_encryption_algorithm or SYMMETRIC,
            destination_encryption_algorithm=algorithm,
            source_key_material_id=shown_material_id(source.metadata, version),
            destination_key_material_id=shown_material_id(destination.metadata, destination.metadata.newest),
        ),
        old_versions=_old_version(source, version),
    )


def _old_version(key: OpenedKey, version: KeyVersion) -> tuple[tuple[KeyId, int], ...]:
    """Return the key id and version number if the version is not the newest; otherwise an empty tuple."""
    is_old = 0 < version.number < key.metadata.newest.number
    return ((key.metadata.key_id, version.number),) if is_old else ()


def decrypt_ciphertext(
    context: OperationContext, source: DecryptionSource, key: OpenedKey, operation: str
) -> tuple[KeyVersion, bytearray]:
    """Return the key version that encrypted the source, and the plaintext in a buffer that the caller wipes.

    A dry run that ignores the ciphertext ends here.

    Raises:
        ServiceError: IncorrectKeyException for another key's ciphertext, InvalidCiphertextException if decryption fails
            for any reason.
    """
    ciphertext = None if source.ignored else source.ciphertext
    blob = _own_blob(key, source)
    require_usage(key.metadata, operation, source.algorithm)
    if ciphertext is None:
        raise dry_run_succeeded()
    try:
        if blob is None:
            require_no_encryption_context(key.metadata, source.context)
            return key.metadata.newest, context.vault.decrypt_with(key, source.algorithm or "", ciphertext)
        bound = encryption_context(source.context)
        version = _version_of(key, blob)
        return version, context.vault.decrypt(key, double_encryption.remove_outer_layer(context, key, blob), bound)
    except SealError as error:
        raise ServiceError("InvalidCiphertextException") from error


def _own_blob(key: OpenedKey, source: DecryptionSource) -> CiphertextBlob | OuterBlob | None:
    """Return the decoded ciphertext; None if there is none, or it was encrypted to a public key.

    Raises IncorrectKeyException if the ciphertext belongs to another key, regardless of this key's usage.
    """
    if source.ignored or source.ciphertext is None or not _is_symmetric(source.algorithm):
        return None
    blob = read_blob(source.ciphertext)
    if blob.key_id != key.metadata.key_id:
        raise ServiceError(
            "IncorrectKeyException",
            "The key ID in the request does not identify a CMK that can perform this operation.",
        )
    return blob


def _version_of(key: OpenedKey, blob: CiphertextBlob | OuterBlob) -> KeyVersion:
    version = key.metadata.version(key.metadata.held_as(blob.version))
    if version is None:
        raise ServiceError("InvalidCiphertextException")
    return version


def _encryptor(
    context: OperationContext, key: OpenedKey, algorithm: str, members: Mapping[str, str] | None
) -> Callable[[Buffer], bytes]:
    """Return a function that encrypts under the key, after validating the encryption context."""
    vault = context.vault
    if not _is_symmetric(algorithm):
        require_no_encryption_context(key.metadata, members)
        public_key = key.attachment(PUBLIC_KEY)
        return lambda plaintext: vault.encrypt_to(public_key, algorithm, plaintext)
    return double_encryption.encryptor(context, key, encryption_context(members))


def _is_symmetric(algorithm: str | None) -> bool:
    return algorithm in (None, SYMMETRIC)
