"""``keystead verify`` succeeds only for a signature that it has checked, with the one key that the user named."""

from contextlib import nullcontext
from pathlib import Path
from unittest.mock import Mock

import pytest
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec, padding, rsa
from cryptography.hazmat.primitives.asymmetric.utils import decode_dss_signature

from keystead.cli.app import run_cli
from keystead.client import signatures
from keystead.errors import ServiceError, SignatureError
from keystead.host.terminal import ExitStatus
from keystead.primitives.digest import require_equal, sha256


@pytest.mark.parametrize(
    ("arguments", "status"),
    [
        ("signed --public-key public", ExitStatus.DONE),
        ("other --public-key public", ExitStatus.REFUSED),
        ("other --key releases", ExitStatus.REFUSED),
        ("signed --public-key public --key releases", ExitStatus.USAGE),
        ("signed --public-key public --region eu-west-1", ExitStatus.USAGE),
    ],
)
def test_only_a_checked_signature_is_valid(tmp_path, monkeypatch, arguments, status):
    monkeypatch.chdir(tmp_path)
    key = ec.generate_private_key(ec.SECP256R1())
    Path("public").write_bytes(
        key.public_key().public_bytes(serialization.Encoding.PEM, serialization.PublicFormat.SubjectPublicKeyInfo)
    )
    Path("signature").write_bytes(key.sign(b"signed", ec.ECDSA(hashes.SHA256())))
    for name in ("signed", "other"):
        Path(name).write_text(name)
    metadata = {"Arn": "arn", "KeyUsage": "SIGN_VERIFY", "SigningAlgorithms": ["ECDSA_SHA_256"]}

    def respond(operation, **members):
        if operation == "DescribeKey":
            return {"KeyMetadata": metadata}
        try:
            require_equal(sha256(b"signed"), members["Message"])
        except SignatureError:
            raise ServiceError("KMSInvalidSignatureException") from None
        return {"SignatureValid": True}

    client = Mock(request=respond)
    monkeypatch.setattr(signatures, "connect", lambda _: nullcontext(client))
    assert run_cli(["verify", *arguments.split(), "--signature", "signature"]) == status


@pytest.mark.parametrize(
    ("line", "status", "text"),
    [
        ("verify good good.sig --public-key public", ExitStatus.DONE, "good is verified"),
        ("verify good bad --public-key public", ExitStatus.WAITING, "signature of bad is not valid"),
        ("verify good lost.sig --public-key public", ExitStatus.WAITING, "signature without its file"),
        ("verify good bad --public-key public --signature good.sig", ExitStatus.USAGE, "belongs to one file"),
        ("sign good bad --key releases", ExitStatus.WAITING, "bad.sig already exists"),
    ],
)
def test_each_of_many_files_needs_its_own_valid_signature(tmp_path, monkeypatch, capsys, line, status, text):
    monkeypatch.chdir(tmp_path)
    key = ec.generate_private_key(ec.SECP256R1())
    Path("public").write_bytes(
        key.public_key().public_bytes(serialization.Encoding.PEM, serialization.PublicFormat.SubjectPublicKeyInfo)
    )
    for name in ("good", "bad", "lost"):
        Path(name).write_text(name)
        Path(f"{name}.sig").write_bytes(key.sign(b"good", ec.ECDSA(hashes.SHA256())))
    Path("lost").unlink()
    metadata = {"Arn": "arn", "KeyUsage": "SIGN_VERIFY", "SigningAlgorithms": ["ECDSA_SHA_256"]}

    def respond(_operation, **members):
        return {"KeyMetadata": metadata, "SignatureValid": members.get("Message") == sha256(b"good")}

    monkeypatch.setattr(signatures, "connect", lambda _: nullcontext(Mock(request=respond)))
    assert run_cli(line.split()) == status
    assert text in capsys.readouterr().err


def check_only_the_signed_file_verifies(key, signature, algorithm):
    Path("public").write_bytes(
        key.public_key().public_bytes(serialization.Encoding.PEM, serialization.PublicFormat.SubjectPublicKeyInfo)
    )
    Path("file.sig").write_bytes(signature)
    for content, status in ((b"signed", ExitStatus.DONE), (b"other", ExitStatus.REFUSED)):
        Path("file").write_bytes(content)
        assert run_cli(["verify", "file", "--public-key", "public", "--algorithm", algorithm]) == status


def test_a_pss_signature_may_have_any_salt(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    key = rsa.generate_private_key(65537, 2048)
    for salt_bytes in (0, 32, padding.PSS.MAX_LENGTH):
        signature = key.sign(b"signed", padding.PSS(padding.MGF1(hashes.SHA256()), salt_bytes), hashes.SHA256())
        check_only_the_signed_file_verifies(key, signature, "RSASSA_PSS_SHA_256")


@pytest.mark.parametrize(
    ("curve", "digest", "size"),
    [
        (ec.SECP256R1(), hashes.SHA256(), 32),
        (ec.SECP384R1(), hashes.SHA384(), 48),
        (ec.SECP521R1(), hashes.SHA512(), 66),
    ],
)
def test_an_ecdsa_signature_may_be_two_plain_integers(tmp_path, monkeypatch, curve, digest, size):
    monkeypatch.chdir(tmp_path)
    key = ec.generate_private_key(curve)
    r, s = decode_dss_signature(key.sign(b"signed", ec.ECDSA(digest)))
    check_only_the_signed_file_verifies(key, r.to_bytes(size) + s.to_bytes(size), f"ECDSA_SHA_{8 * digest.digest_size}")
