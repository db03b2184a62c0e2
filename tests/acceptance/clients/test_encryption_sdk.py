"""The unmodified AWS Encryption SDK for Python with keys of this service."""

import hashlib
import io
import shutil
from pathlib import Path

import aws_encryption_sdk
import botocore.session
import pytest
from aws_encryption_sdk import CachingCryptoMaterialsManager, CommitmentPolicy, LocalCryptoMaterialsCache, identifiers
from aws_encryption_sdk.exceptions import (
    ActionNotAllowedError,
    DecryptKeyError,
    GenerateKeyError,
    MasterKeyProviderError,
)
from aws_encryption_sdk.key_providers.kms import KMSMasterKey, StrictAwsKmsMasterKeyProvider

from tests.acceptance.service import Service, make_management_only_policy

pytestmark = [
    pytest.mark.slow,
    pytest.mark.filterwarnings("ignore::DeprecationWarning:aws_encryption_sdk"),
]

FILE_BYTES = 64 * 1024 * 1024
CONTEXT = {"department": "research", "purpose": "acceptance"}


@pytest.fixture
def arn(service: Service) -> str:
    """Return the ARN of a new key."""
    created: str = service.create_client().create_key()["KeyMetadata"]["Arn"]
    return created


@pytest.fixture
def recorded_requests() -> list[str]:
    """Return a list to which the SDK's requests are added."""
    return []


@pytest.fixture
def provider(
    service: Service, arn: str, recorded_requests: list[str], monkeypatch: pytest.MonkeyPatch
) -> StrictAwsKmsMasterKeyProvider:
    """Return a provider of that key, configured only with the variables of ``keystead env``."""
    return make_key_provider(service, [arn], recorded_requests, monkeypatch)


def make_key_provider(
    service: Service, arns: list[str], counted: list[str], monkeypatch: pytest.MonkeyPatch
) -> StrictAwsKmsMasterKeyProvider:
    """Return a provider of keys that records its requests."""
    for name, value in service.environment.items():
        monkeypatch.setenv(name, value)
    session = botocore.session.get_session()
    session.register("before-call.kms", lambda **asked: counted.append(asked["model"].name))
    return StrictAwsKmsMasterKeyProvider(key_ids=arns, botocore_session=session)


def hash_file(path: Path) -> bytes:
    """Return a file's digest."""
    with path.open("rb") as file:
        return hashlib.file_digest(file, "sha256").digest()


def write_large_file(path: Path) -> Path:
    """Write 64 MiB of different bytes."""
    with path.open("wb") as file:
        for number in range(FILE_BYTES // (1024 * 1024)):
            file.write(hashlib.shake_128(number.to_bytes(4, "big")).digest(1024 * 1024))
    return path


@pytest.mark.timeout(300)
def test_a_large_file_is_encrypted_and_decrypted(
    provider: StrictAwsKmsMasterKeyProvider, tmp_path: Path, recorded_requests: list[str]
) -> None:
    """With its encryption context. The service sees only data keys."""
    client = aws_encryption_sdk.EncryptionSDKClient()
    plain = write_large_file(tmp_path / "plain")
    with (
        plain.open("rb") as source,
        (tmp_path / "sealed").open("wb") as target,
        client.stream(mode="e", source=source, key_provider=provider, encryption_context=CONTEXT) as sealing,
    ):
        shutil.copyfileobj(sealing, target)
    with (
        (tmp_path / "sealed").open("rb") as source,
        (tmp_path / "opened").open("wb") as target,
        client.stream(mode="d", source=source, key_provider=provider) as opening,
    ):
        shutil.copyfileobj(opening, target)
        assert CONTEXT.items() <= opening.header.encryption_context.items()
    assert hash_file(tmp_path / "opened") == hash_file(plain)
    assert recorded_requests == ["GenerateDataKey", "Decrypt"]


def test_another_encryption_context_is_refused(provider: StrictAwsKmsMasterKeyProvider, service: Service) -> None:
    client = aws_encryption_sdk.EncryptionSDKClient()
    sealed, header = client.encrypt(source=b"secret", key_provider=provider, encryption_context=CONTEXT)
    forged = sealed.replace(b"research", b"finances")
    assert forged != sealed
    with pytest.raises((DecryptKeyError, MasterKeyProviderError)):
        client.decrypt(source=forged, key_provider=provider)
    key = next(iter(header.encrypted_data_keys)).encrypted_data_key
    kms = service.create_client()
    opened = kms.decrypt(CiphertextBlob=key, EncryptionContext=dict(header.encryption_context))
    assert len(opened["Plaintext"]) == 32
    with pytest.raises(kms.exceptions.InvalidCiphertextException):
        kms.decrypt(CiphertextBlob=key, EncryptionContext={**header.encryption_context, "department": "finances"})
    with pytest.raises(kms.exceptions.InvalidCiphertextException):
        kms.decrypt(CiphertextBlob=key)


def test_either_of_two_keys_decrypts_a_message(
    service: Service, recorded_requests: list[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    """The second data key was made with Encrypt."""
    arns = [service.create_client().create_key()["KeyMetadata"]["Arn"] for _ in range(2)]
    client = aws_encryption_sdk.EncryptionSDKClient()
    both = make_key_provider(service, arns, recorded_requests, monkeypatch)
    sealed, _ = client.encrypt(source=b"secret", key_provider=both, encryption_context=CONTEXT)
    assert recorded_requests == ["GenerateDataKey", "Encrypt"]
    for arn in arns:
        opened, _ = client.decrypt(
            source=sealed, key_provider=make_key_provider(service, [arn], recorded_requests, monkeypatch)
        )
        assert opened == b"secret"


def test_a_denial_raises_the_errors_of_the_sdk(
    service: Service, arn: str, recorded_requests: list[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    """When encrypting and when decrypting."""
    provider = make_key_provider(service, [arn], recorded_requests, monkeypatch)
    client = aws_encryption_sdk.EncryptionSDKClient()
    sealed, _ = client.encrypt(source=b"secret", key_provider=provider, encryption_context=CONTEXT)
    service.create_client().put_key_policy(KeyId=arn, Policy=make_management_only_policy(arn))
    with pytest.raises(GenerateKeyError):
        client.encrypt(source=b"secret", key_provider=provider, encryption_context=CONTEXT)
    with pytest.raises(DecryptKeyError):
        client.decrypt(source=sealed, key_provider=provider)
    assert recorded_requests == ["GenerateDataKey", "GenerateDataKey", "Decrypt"]


def test_the_data_key_cache_of_the_sdk_works(
    provider: StrictAwsKmsMasterKeyProvider, recorded_requests: list[str]
) -> None:
    """The service gets one request for many messages."""
    client = aws_encryption_sdk.EncryptionSDKClient()
    cached = CachingCryptoMaterialsManager(
        master_key_provider=provider,
        cache=LocalCryptoMaterialsCache(capacity=10),
        max_age=60.0,
        max_messages_encrypted=100,
    )
    messages = [f"message {number}".encode() for number in range(10)]
    sealed = [
        client.encrypt(source=message, materials_manager=cached, encryption_context=CONTEXT)[0] for message in messages
    ]
    assert [client.decrypt(source=one, materials_manager=cached)[0] for one in sealed] == messages
    assert recorded_requests == ["GenerateDataKey", "Decrypt"]


@pytest.mark.parametrize("sealing", list(CommitmentPolicy))
def test_every_commitment_policy_works(provider: StrictAwsKmsMasterKeyProvider, sealing: CommitmentPolicy) -> None:
    """Strict readers refuse only messages without commitment."""
    writer = aws_encryption_sdk.EncryptionSDKClient(commitment_policy=sealing)
    sealed, _ = writer.encrypt(source=b"secret", key_provider=provider, encryption_context=CONTEXT)
    lenient = aws_encryption_sdk.EncryptionSDKClient(commitment_policy=CommitmentPolicy.REQUIRE_ENCRYPT_ALLOW_DECRYPT)
    assert lenient.decrypt(source=sealed, key_provider=provider)[0] == b"secret"
    strict = aws_encryption_sdk.EncryptionSDKClient(commitment_policy=CommitmentPolicy.REQUIRE_ENCRYPT_REQUIRE_DECRYPT)
    if sealing is CommitmentPolicy.FORBID_ENCRYPT_ALLOW_DECRYPT:
        with pytest.raises(ActionNotAllowedError):
            strict.decrypt(source=sealed, key_provider=provider)
    else:
        assert strict.decrypt(source=sealed, key_provider=provider)[0] == b"secret"


def test_a_master_key_generates_encrypts_and_decrypts_data_keys(service: Service, arn: str) -> None:
    master = KMSMasterKey(key_id=arn, client=service.create_client())
    algorithm = identifiers.Algorithm.AES_256_GCM_HKDF_SHA512_COMMIT_KEY
    made = master.generate_data_key(algorithm=algorithm, encryption_context=CONTEXT)
    opened = master.decrypt_data_key(encrypted_data_key=made, algorithm=algorithm, encryption_context=CONTEXT)
    assert opened.data_key == made.data_key


def test_an_empty_message_is_encrypted_and_decrypted(provider: StrictAwsKmsMasterKeyProvider) -> None:
    client = aws_encryption_sdk.EncryptionSDKClient()
    sealed, _ = client.encrypt(source=io.BytesIO(b""), key_provider=provider)
    assert client.decrypt(source=sealed, key_provider=provider)[0] == b""
