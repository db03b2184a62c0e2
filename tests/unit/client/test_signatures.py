"""``keystead verify`` succeeds only for a signature that it has checked, with the one key that the user named."""

from contextlib import nullcontext
from pathlib import Path
from unittest.mock import Mock

import pytest
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec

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
