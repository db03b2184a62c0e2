"""Encrypt, Decrypt and ReEncrypt."""

from collections.abc import Callable, Mapping

import msgspec
from msgspec.structs import replace

from keystead.core.keys.description import get_material_id_for_response
from keystead.core.keys.metadata import KeyVersion
from keystead.core.keys.record import PUBLIC_KEY_ATTACHMENT, VerifiedKeyRecord
from keystead.core.keys.specs import SYMMETRIC_DEFAULT
from keystead.core.operations.context import OperationContext, OperationResult
from keystead.core.operations.lookup import KeyLookup, LookupOfRequiredKeys
from keystead.core.operations.preconditions import (
    build_dry_run_error,
    build_missing_member_error,
    check_key_usage_and_algorithm,
    check_plaintext_size,
    require_no_encryption_context,
    validate_encryption_context,
)
from keystead.core.operations.references import KeyIdFromCiphertext, parse_key_reference
from keystead.core.operations.signers import reject_alias_to_less_protected_key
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
from keystead.core.tokens.ciphertext_blob import (
    CiphertextBlob,
    ForwardedEncryptionContext,
    KeyStoreCiphertextBlob,
    decode_any_blob,
)
from keystead.errors import FormatError, SealError, ServiceError
from keystead.identifiers import AccountId, KeyId, Region
from keystead.primitives.secret import wipe


class DecryptionParameters(msgspec.Struct, frozen=True, gc=False):
    """The decryption parameters of a request. Decrypt and ReEncrypt have the same ones under different names."""

    ciphertext: bytes | None
    context: Mapping[str, str] | None
    key_id: str | None
    algorithm: str | None
    ignored: bool
    """Whether to ignore the ciphertext: a dry run that checks permissions only."""
    key_member: str
    """The name of the request member that identifies the key, for error messages."""


def get_decrypt_parameters(request: DecryptRequest) -> DecryptionParameters:
    """Return the decryption parameters of a Decrypt request."""
    return DecryptionParameters(
        request.ciphertext_blob,
        request.encryption_context,
        request.key_id,
        request.encryption_algorithm,
        _is_dry_run_without_ciphertext(request),
        "keyId",
    )


def get_reencrypt_source_parameters(request: ReEncryptRequest) -> DecryptionParameters:
    """Return the decryption parameters of a ReEncrypt request."""
    return DecryptionParameters(
        request.ciphertext_blob,
        request.source_encryption_context,
        request.source_key_id,
        request.source_encryption_algorithm,
        _is_dry_run_without_ciphertext(request),
        "sourceKeyId",
    )


def _is_dry_run_without_ciphertext(request: DecryptRequest | ReEncryptRequest) -> bool:
    return bool(request.dry_run and request.dry_run_modifiers)


def identify_decryption_key(source: DecryptionParameters, account: AccountId, region: Region) -> KeyLookup:
    """Return which key to load for a decryption: the one in the request's key ID, or else the one in the ciphertext.

    If the request has a bare key ID that equals the one in the ciphertext, the key is looked up as if the request had
    no key ID, because the key may belong to another account.

    Raises:
        ServiceError: InvalidCiphertextException if the ciphertext is malformed. ValidationException if the ciphertext
            is missing, or if a dry run that ignores the ciphertext has no key ID.
    """
    if source.ignored:
        if source.key_id is None:
            raise build_missing_member_error(source.key_member)
        return KeyLookup(parse_key_reference(source.key_id, account, region), "none")
    if source.ciphertext is None:
        raise build_missing_member_error("ciphertextBlob")
    reference = None if source.key_id is None else parse_key_reference(source.key_id, account, region)
    if reference is not None and not _is_symmetric(source.algorithm):
        return KeyLookup(reference, "newest")
    blob = decode_ciphertext_blob(source.ciphertext)
    if reference is None or source.key_id == blob.key_id:
        return KeyLookup(KeyIdFromCiphertext(region, blob.key_id, reference), blob.version)
    return KeyLookup(reference, blob.version)


def decode_ciphertext_blob(ciphertext: bytes) -> CiphertextBlob | KeyStoreCiphertextBlob:
    """Decode a ciphertext blob; raises InvalidCiphertextException, with no message, if the blob is malformed."""
    try:
        return decode_any_blob(ciphertext)
    except FormatError as error:
        raise ServiceError("InvalidCiphertextException") from error


def identify_keys_needed_by_decrypt(
    request: DecryptRequest, account: AccountId, region: Region
) -> LookupOfRequiredKeys:
    """Return which key to load for Decrypt: the key under which the ciphertext was encrypted."""
    return LookupOfRequiredKeys((identify_decryption_key(get_decrypt_parameters(request), account, region),))


def identify_keys_needed_by_reencrypt(
    request: ReEncryptRequest, account: AccountId, region: Region
) -> LookupOfRequiredKeys:
    """Return which keys to load for ReEncrypt: the source key and the destination key."""
    source = identify_decryption_key(get_reencrypt_source_parameters(request), account, region)
    return LookupOfRequiredKeys(
        (source, KeyLookup(parse_key_reference(request.destination_key_id, account, region), "newest"))
    )


def encrypt(context: OperationContext, request: EncryptRequest, keys: tuple[VerifiedKeyRecord, ...]) -> OperationResult:
    """Encrypt with the newest version of the key."""
    return make_encrypt_handler(context, request, keys)(request)


def make_encrypt_handler(
    context: OperationContext, request: EncryptRequest, keys: tuple[VerifiedKeyRecord, ...]
) -> Callable[[EncryptRequest], OperationResult]:
    """Return a handler for this Encrypt request, and for others that differ only in their plaintext."""
    (key,) = keys
    algorithm = request.encryption_algorithm or SYMMETRIC_DEFAULT
    metadata, arn = key.metadata, key.metadata.arn
    check_key_usage_and_algorithm(metadata, "Encrypt", algorithm)
    seal = _make_encryptor(context, key, algorithm, request.encryption_context)

    def encrypt_one(request: EncryptRequest) -> OperationResult:
        check_plaintext_size(metadata, algorithm, len(request.plaintext))
        blob = seal(request.plaintext)
        return OperationResult(EncryptResponse(ciphertext_blob=blob, key_id=arn, encryption_algorithm=algorithm))

    return encrypt_one


def decrypt(context: OperationContext, request: DecryptRequest, keys: tuple[VerifiedKeyRecord, ...]) -> OperationResult:
    """Decrypt with the key version that the ciphertext names."""
    (key,) = keys
    version, plaintext = _decrypt_customer_or_service_data(context, get_decrypt_parameters(request), key)
    delivered = deliver_secret(context, plaintext)
    response = DecryptResponse(
        key_id=key.metadata.arn,
        plaintext=delivered.plaintext,
        ciphertext_for_recipient=delivered.enveloped,
        encryption_algorithm=request.encryption_algorithm or SYMMETRIC_DEFAULT,
        key_material_id=delivered.omit_field_if_sent_to_enclave(get_material_id_for_response(key.metadata, version)),
    )
    return OperationResult(response, secrets=delivered.secrets, old_versions=_get_superseded_version(key, version))


def _decrypt_customer_or_service_data(
    context: OperationContext, source: DecryptionParameters, key: VerifiedKeyRecord
) -> tuple[KeyVersion, bytearray]:
    """Decrypt like ``decrypt_ciphertext``, but also accept data that the storage service encrypted for the customer.

    This lets customers decrypt the data keys of their objects without the storage service. Only that service can create
    such ciphertexts, and only Decrypt accepts them from customers. If ReEncrypt did too, a caller could use it to bind
    a data key to a different object.
    """
    try:
        return decrypt_ciphertext(context, source, key, "Decrypt")
    except ServiceError as error:
        cannot_be_service_data = not source.context or isinstance(source.context, ForwardedEncryptionContext)
        if error.code != "InvalidCiphertextException" or cannot_be_service_data:
            raise
    service_source = replace(source, context=ForwardedEncryptionContext(source.context or {}))
    return decrypt_ciphertext(context, service_source, key, "Decrypt")


def reencrypt(
    context: OperationContext, request: ReEncryptRequest, keys: tuple[VerifiedKeyRecord, ...]
) -> OperationResult:
    """Decrypt with one key and encrypt with another. The plaintext does not leave the module."""
    source, destination = keys
    reject_alias_to_less_protected_key(context, source, destination, request.destination_key_id)
    # AWS KMS reports a wrong source key before a wrong destination.
    _decode_blob_for_key(source, get_reencrypt_source_parameters(request))
    algorithm = request.destination_encryption_algorithm or SYMMETRIC_DEFAULT
    check_key_usage_and_algorithm(destination.metadata, "ReEncrypt", algorithm)
    seal = _make_encryptor(context, destination, algorithm, request.destination_encryption_context)
    version, plaintext = decrypt_ciphertext(context, get_reencrypt_source_parameters(request), source, "ReEncrypt")
    try:
        check_plaintext_size(destination.metadata, algorithm, len(plaintext))
        blob = seal(plaintext)
    finally:
        wipe(plaintext)
    return OperationResult(
        ReEncryptResponse(
            ciphertext_blob=blob,
            source_key_id=source.metadata.arn,
            key_id=destination.metadata.arn,
            source_encryption_algorithm=request.source_encryption_algorithm or SYMMETRIC_DEFAULT,
            destination_encryption_algorithm=algorithm,
            source_key_material_id=get_material_id_for_response(source.metadata, version),
            destination_key_material_id=get_material_id_for_response(
                destination.metadata, destination.metadata.newest_version
            ),
        ),
        old_versions=_get_superseded_version(source, version),
    )


def _get_superseded_version(key: VerifiedKeyRecord, version: KeyVersion) -> tuple[tuple[KeyId, int], ...]:
    """Return ``((key ID, version number),)`` if ``version`` is older than the key's current version, else ``()``."""
    is_old = 0 < version.number < key.metadata.newest_version.number
    return ((key.metadata.key_id, version.number),) if is_old else ()


def decrypt_ciphertext(
    context: OperationContext, source: DecryptionParameters, key: VerifiedKeyRecord, operation: str
) -> tuple[KeyVersion, bytearray]:
    """Decrypt a request's ciphertext, and return the key version that was used and the plaintext.

    The caller must wipe the plaintext buffer.

    Raises:
        ServiceError: IncorrectKeyException for another key's ciphertext; InvalidCiphertextException if decryption fails
            for any reason; DryRunOperationException for a dry run that ignores the ciphertext.
    """
    ciphertext = None if source.ignored else source.ciphertext
    blob = _decode_blob_for_key(key, source)
    check_key_usage_and_algorithm(key.metadata, operation, source.algorithm)
    if ciphertext is None:
        raise build_dry_run_error()
    try:
        if blob is None:
            require_no_encryption_context(key.metadata, source.context)
            return key.metadata.newest_version, context.vault.decrypt_rsa(key, source.algorithm or "", ciphertext)
        bound_context = validate_encryption_context(source.context)
        version = _get_blob_version(key, blob)
        return version, context.vault.decrypt(
            key, double_encryption.remove_outer_layer(context, key, blob), bound_context
        )
    except SealError as error:
        raise ServiceError("InvalidCiphertextException") from error


def _decode_blob_for_key(
    key: VerifiedKeyRecord, source: DecryptionParameters
) -> CiphertextBlob | KeyStoreCiphertextBlob | None:
    """Decode a symmetric ciphertext blob, and check that it was encrypted under this key.

    Returns None if the request's ciphertext is missing or ignored, or if its algorithm is asymmetric. Raises
    IncorrectKeyException if the blob belongs to another key. The key usage is not checked here.
    """
    if source.ignored or source.ciphertext is None or not _is_symmetric(source.algorithm):
        return None
    blob = decode_ciphertext_blob(source.ciphertext)
    if blob.key_id != key.metadata.key_id:
        raise ServiceError(
            "IncorrectKeyException",
            "The key ID in the request does not identify a CMK that can perform this operation.",
        )
    return blob


def _get_blob_version(key: VerifiedKeyRecord, blob: CiphertextBlob | KeyStoreCiphertextBlob) -> KeyVersion:
    version = key.metadata.get_version(key.metadata.map_key_version_to_this_region(blob.version))
    if version is None:
        raise ServiceError("InvalidCiphertextException")
    return version


def _make_encryptor(
    context: OperationContext, key: VerifiedKeyRecord, algorithm: str, requested_context: Mapping[str, str] | None
) -> Callable[[Buffer], bytes]:
    """Return a function that encrypts under the key, after validating the encryption context."""
    vault = context.vault
    if not _is_symmetric(algorithm):
        require_no_encryption_context(key.metadata, requested_context)
        public_key = key.get_attachment(PUBLIC_KEY_ATTACHMENT)
        return lambda plaintext: vault.encrypt_rsa(public_key, algorithm, plaintext)
    return double_encryption.make_encryptor(context, key, validate_encryption_context(requested_context))


def _is_symmetric(algorithm: str | None) -> bool:
    return algorithm in (None, SYMMETRIC_DEFAULT)
