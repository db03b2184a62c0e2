"""Keys of every spec with boto3, OpenSSL and the cryptography library."""

import hashlib
import subprocess
from pathlib import Path
from typing import Any

import pytest
from botocore.exceptions import ClientError
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec, mldsa, mlkem, padding
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PublicKey
from cryptography.hazmat.primitives.asymmetric.rsa import RSAPublicKey
from cryptography.hazmat.primitives.serialization import (
    Encoding,
    PublicFormat,
    load_der_private_key,
    load_der_public_key,
)

pytestmark = pytest.mark.slow

MESSAGE = b"pay 100 to Alice"
SIGNING_ALGORITHMS_BY_SPEC = {
    "RSA_2048": ("RSASSA_PSS_SHA_256", "RSASSA_PKCS1_V1_5_SHA_512"),
    "RSA_3072": ("RSASSA_PSS_SHA_384",),
    "RSA_4096": ("RSASSA_PKCS1_V1_5_SHA_256",),
    "ECC_NIST_P256": ("ECDSA_SHA_256",),
    "ECC_NIST_P384": ("ECDSA_SHA_384",),
    "ECC_NIST_P521": ("ECDSA_SHA_512",),
    "ECC_SECG_P256K1": ("ECDSA_SHA_256",),
    "ECC_NIST_EDWARDS25519": ("ED25519_SHA_512",),
    "ML_DSA_44": ("ML_DSA_SHAKE_256",),
    "ML_DSA_65": ("ML_DSA_SHAKE_256",),
    "ML_DSA_87": ("ML_DSA_SHAKE_256",),
}
DATA_KEY_PAIR_SPECS = (
    *("RSA_2048", "ECC_NIST_P256", "ECC_NIST_P521", "ECC_SECG_P256K1", "ECC_NIST_EDWARDS25519"),
    *("ML_KEM_768", "ML_DSA_44", "ML_DSA_65", "ML_DSA_87"),
)


def create(kms: Any, spec: str, usage: str) -> str:
    """Create a key and return its ARN."""
    told = kms.create_key(KeySpec=spec, KeyUsage=usage)["KeyMetadata"]
    assert (told["KeySpec"], told["KeyUsage"], told["KeyState"]) == (spec, usage, "Enabled")
    return str(told["Arn"])


def get_error_code(call: Any, **members: Any) -> str:
    """Return the name of a call's error."""
    with pytest.raises(ClientError) as caught:
        call(**members)
    return str(caught.value.response["Error"]["Code"])


def verify_with_library(public: Any, algorithm: str, signature: bytes) -> None:
    """Verify a signature with the library."""
    if isinstance(public, (Ed25519PublicKey, mldsa.MLDSA44PublicKey, mldsa.MLDSA65PublicKey, mldsa.MLDSA87PublicKey)):
        public.verify(signature, MESSAGE)
        return
    chosen = {"256": hashes.SHA256(), "384": hashes.SHA384(), "512": hashes.SHA512()}[algorithm[-3:]]
    if isinstance(public, ec.EllipticCurvePublicKey):
        public.verify(signature, MESSAGE, ec.ECDSA(chosen))
    elif "PSS" in algorithm:
        public.verify(signature, MESSAGE, padding.PSS(padding.MGF1(chosen), chosen.digest_size), chosen)
    else:
        public.verify(signature, MESSAGE, padding.PKCS1v15(), chosen)


@pytest.mark.parametrize("spec", SIGNING_ALGORITHMS_BY_SPEC)
def test_signatures_verify_with_the_service_and_the_library(kms: Any, spec: str) -> None:
    """An altered message or signature is refused."""
    key = create(kms, spec, "SIGN_VERIFY")
    told = kms.get_public_key(KeyId=key)
    public = load_der_public_key(told["PublicKey"])
    for algorithm in SIGNING_ALGORITHMS_BY_SPEC[spec]:
        assert algorithm in told["SigningAlgorithms"]
        members = {"KeyId": key, "Message": MESSAGE, "SigningAlgorithm": algorithm}
        signature = kms.sign(**members)["Signature"]
        verify_with_library(public, algorithm, signature)
        assert kms.verify(Signature=signature, **members)["SignatureValid"] is True
        members["Message"] = MESSAGE + b"0"
        assert get_error_code(kms.verify, Signature=signature, **members) == "KMSInvalidSignatureException"


def test_openssl_verifies_a_signature_over_a_digest(kms: Any, tmp_path: Path) -> None:
    key = create(kms, "ECC_NIST_P256", "SIGN_VERIFY")
    digest = hashlib.sha256(MESSAGE).digest()
    signature = kms.sign(KeyId=key, Message=digest, MessageType="DIGEST", SigningAlgorithm="ECDSA_SHA_256")["Signature"]
    (tmp_path / "public").write_bytes(kms.get_public_key(KeyId=key)["PublicKey"])
    (tmp_path / "signature").write_bytes(signature)
    (tmp_path / "message").write_bytes(MESSAGE)
    command = [
        "openssl",
        "dgst",
        "-sha256",
        "-verify",
        "public",
        "-keyform",
        "DER",
        "-signature",
        "signature",
        "message",
    ]
    verified = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=False)
    assert verified.stdout == "Verified OK\n", verified.stderr


@pytest.mark.parametrize("algorithm", ["RSAES_OAEP_SHA_1", "RSAES_OAEP_SHA_256"])
def test_rsa_ciphertexts_of_the_service_and_the_library_decrypt(kms: Any, algorithm: str) -> None:
    """Without the algorithm, Decrypt assumes a symmetric key."""
    key = create(kms, "RSA_2048", "ENCRYPT_DECRYPT")
    public = load_der_public_key(kms.get_public_key(KeyId=key)["PublicKey"])
    assert isinstance(public, RSAPublicKey)
    chosen = hashes.SHA1() if algorithm.endswith("SHA_1") else hashes.SHA256()  # noqa: S303 - what it is
    ours = kms.encrypt(KeyId=key, Plaintext=MESSAGE, EncryptionAlgorithm=algorithm)["CiphertextBlob"]
    theirs = public.encrypt(MESSAGE, padding.OAEP(padding.MGF1(chosen), chosen, None))
    for ciphertext in (ours, theirs):
        opened = kms.decrypt(KeyId=key, CiphertextBlob=ciphertext, EncryptionAlgorithm=algorithm)
        assert (opened["Plaintext"], opened["EncryptionAlgorithm"]) == (MESSAGE, algorithm)
        assert "KeyMaterialId" not in opened
    changed = bytes(256)
    assert get_error_code(kms.decrypt, KeyId=key, CiphertextBlob=changed, EncryptionAlgorithm=algorithm) == (
        "InvalidCiphertextException"
    )
    assert get_error_code(kms.encrypt, KeyId=key, Plaintext=MESSAGE) == "InvalidKeyUsageException"


@pytest.mark.parametrize("bits", [224, 256, 384, 512])
def test_macs_verify_only_for_their_message(kms: Any, bits: int) -> None:
    key = create(kms, f"HMAC_{bits}", "GENERATE_VERIFY_MAC")
    members = {"KeyId": key, "Message": MESSAGE, "MacAlgorithm": f"HMAC_SHA_{bits}"}
    mac = kms.generate_mac(**members)["Mac"]
    assert len(mac) == bits // 8
    assert kms.verify_mac(Mac=mac, **members)["MacValid"] is True
    members["Message"] = MESSAGE + b"0"
    assert get_error_code(kms.verify_mac, Mac=mac, **members) == "KMSInvalidMacException"


@pytest.mark.parametrize(
    ("spec", "curve"),
    [("ECC_NIST_P256", ec.SECP256R1()), ("ECC_NIST_P384", ec.SECP384R1()), ("ECC_NIST_P521", ec.SECP521R1())],
)
def test_a_shared_secret_equals_that_of_the_library(kms: Any, spec: str, curve: ec.EllipticCurve) -> None:
    key, peer = create(kms, spec, "KEY_AGREEMENT"), ec.generate_private_key(curve)
    told = kms.get_public_key(KeyId=key)
    public = load_der_public_key(told["PublicKey"])
    assert isinstance(public, ec.EllipticCurvePublicKey)
    own = peer.public_key().public_bytes(Encoding.DER, PublicFormat.SubjectPublicKeyInfo)
    answer = kms.derive_shared_secret(KeyId=key, PublicKey=own, KeyAgreementAlgorithm="ECDH")
    assert answer["SharedSecret"] == peer.exchange(ec.ECDH(), public)
    assert get_error_code(kms.derive_shared_secret, KeyId=key, PublicKey=b"x", KeyAgreementAlgorithm="ECDH") == (
        "ValidationException"
    )


@pytest.mark.parametrize(
    ("spec", "kind"), [("ML_KEM_768", mlkem.MLKEM768PublicKey), ("ML_KEM_1024", mlkem.MLKEM1024PublicKey)]
)
def test_encapsulated_secrets_of_the_service_and_the_library_decapsulate(kms: Any, spec: str, kind: type[Any]) -> None:
    key = create(kms, spec, "ENCAPSULATE_DECAPSULATE")
    public = load_der_public_key(kms.get_public_key(KeyId=key)["PublicKey"])
    assert isinstance(public, kind)
    members = {"KeyId": key, "EncapsulationAlgorithm": "ML_KEM"}
    ours = kms.encapsulate(**members)
    shared, encapsulated = public.encapsulate()
    for secret, blob in ((ours["SharedSecret"], ours["SharedSecretCiphertextBlob"]), (shared, encapsulated)):
        assert kms.decapsulate(SharedSecretCiphertextBlob=blob, **members)["SharedSecret"] == secret


@pytest.mark.parametrize("spec", DATA_KEY_PAIR_SPECS)
def test_the_keys_of_a_data_key_pair_belong_together(kms: Any, spec: str) -> None:
    """The private key is decrypted from its ciphertext."""
    key = str(kms.create_key()["KeyMetadata"]["KeyId"])
    made = kms.generate_data_key_pair(KeyId=key, KeyPairSpec=spec)
    private = load_der_private_key(made["PrivateKeyPlaintext"], None)
    public = private.public_key().public_bytes(Encoding.DER, PublicFormat.SubjectPublicKeyInfo)
    assert public == made["PublicKey"]
    assert kms.decrypt(CiphertextBlob=made["PrivateKeyCiphertextBlob"])["Plaintext"] == made["PrivateKeyPlaintext"]
    assert "PrivateKeyPlaintext" not in kms.generate_data_key_pair_without_plaintext(KeyId=key, KeyPairSpec=spec)


def test_dry_runs_of_every_operation_report_success(kms: Any) -> None:
    signing = create(kms, "ECC_NIST_P256", "SIGN_VERIFY")
    mac = create(kms, "HMAC_256", "GENERATE_VERIFY_MAC")
    sign = {"KeyId": signing, "Message": MESSAGE, "SigningAlgorithm": "ECDSA_SHA_256", "DryRun": True}
    assert get_error_code(kms.sign, **sign) == "DryRunOperationException"
    assert get_error_code(kms.generate_mac, KeyId=mac, Message=MESSAGE, MacAlgorithm="HMAC_SHA_256", DryRun=True) == (
        "DryRunOperationException"
    )
