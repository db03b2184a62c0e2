"""Operators' keys and signatures are compatible with ssh-keygen, in both directions."""

import hashlib
import struct
import subprocess
from pathlib import Path

import pytest
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from hypothesis import given
from hypothesis import strategies as st

from keystead.errors import FormatError, SignatureError
from keystead.primitives.labels import DomainSeparationLabel
from keystead.primitives.openssh import (
    FIDO_KEY_TYPE,
    OperatorKey,
    OperatorPublicKey,
    armor,
    build_signed_data,
    dearmor,
    encode_ssh_string,
    encode_sshsig,
    verify_sshsig,
)
from keystead.primitives.randomness import SystemRandomness
from keystead.primitives.signatures import verify_ed25519
from tests.simulators.ssh_agents import FidoDevice

NAMESPACE = "change@keystead"
KEY = OperatorKey.generate(SystemRandomness(), "first operator")
OTHER = OperatorKey.generate(SystemRandomness(), "second operator")
MESSAGE = b"a change request"
SIGNATURE = KEY.sign(NAMESPACE, MESSAGE)


def _run_ssh_keygen(*arguments: str, message: bytes = b"") -> bool:
    return subprocess.run(["ssh-keygen", *arguments], input=message, capture_output=True, check=False).returncode == 0


def _is_verified_by_ssh_keygen(folder: Path, public_line: str, signature: bytes, message: bytes) -> bool:
    (folder / "allowed").write_text(f"operator {public_line}\n")
    (folder / "signature").write_text(armor(signature))
    allowed, signed = str(folder / "allowed"), str(folder / "signature")
    return _run_ssh_keygen(
        "-Y", "verify", "-f", allowed, "-I", "operator", "-n", NAMESPACE, "-s", signed, message=message
    )


def test_ssh_keygen_verifies_our_signature(tmp_path: Path) -> None:
    """ssh-keygen rejects the same signature for another message."""
    assert _is_verified_by_ssh_keygen(tmp_path, KEY.openssh_public_key, SIGNATURE, MESSAGE)
    assert not _is_verified_by_ssh_keygen(tmp_path, KEY.openssh_public_key, SIGNATURE, MESSAGE + b"!")
    assert not _is_verified_by_ssh_keygen(tmp_path, OTHER.openssh_public_key, SIGNATURE, MESSAGE)


def test_we_verify_signatures_of_ssh_keygen(tmp_path: Path) -> None:
    """We can also load the key files that ssh-keygen writes."""
    assert _run_ssh_keygen("-q", "-t", "ed25519", "-N", "", "-C", "an operator", "-f", str(tmp_path / "key"))
    key = OperatorKey.load((tmp_path / "key").read_bytes(), "an operator")
    assert key.openssh_public_key == (tmp_path / "key.pub").read_text().strip()
    (tmp_path / "message").write_bytes(MESSAGE)
    assert _run_ssh_keygen("-Y", "sign", "-f", str(tmp_path / "key"), "-n", NAMESPACE, str(tmp_path / "message"))
    signature = dearmor((tmp_path / "message.sig").read_text())
    verify_sshsig(key.public_key, NAMESPACE, MESSAGE, signature)
    assert signature == key.sign(NAMESPACE, MESSAGE)


def test_signatures_over_sha_256_are_accepted(tmp_path: Path) -> None:
    """``ssh-keygen`` makes them on request. The hash is part of the signed data."""
    path = tmp_path / "key"
    path.touch(mode=0o600)
    path.write_bytes(KEY.dump())
    (tmp_path / "message").write_bytes(MESSAGE)
    sign = ("-Y", "sign", "-O", "hashalg=sha256", "-f", str(path), "-n", NAMESPACE, str(tmp_path / "message"))
    assert _run_ssh_keygen(*sign)
    signature = dearmor((tmp_path / "message.sig").read_text())
    assert b"sha256" in signature
    verify_sshsig(KEY.public_key, NAMESPACE, MESSAGE, signature)
    for other in (b"sha512", b"sha384"):
        with pytest.raises(SignatureError):
            verify_sshsig(KEY.public_key, NAMESPACE, MESSAGE, signature.replace(b"sha256", other))


def _sign_with_reserved_field(signed: bytes, told: bytes) -> bytes:
    """Return a signature whose reserved field may differ from the signed one."""
    raw = KEY._key.sign(build_signed_data(NAMESPACE, MESSAGE, reserved=signed))  # noqa: SLF001 - it signs no such thing
    parts = (
        KEY.public_key.to_wire(),
        NAMESPACE.encode(),
        told,
        b"sha512",
        encode_ssh_string(b"ssh-ed25519") + encode_ssh_string(raw),
    )
    return b"SSHSIG" + struct.pack(">I", 1) + b"".join(map(encode_ssh_string, parts))


def test_the_reserved_field_is_verified(tmp_path: Path) -> None:
    """Otherwise anyone could change a signature, and the hash of the document that contains it."""
    verify_sshsig(KEY.public_key, NAMESPACE, MESSAGE, _sign_with_reserved_field(b"a tag", b"a tag"))
    added = _sign_with_reserved_field(b"", b"a tag")
    assert _is_verified_by_ssh_keygen(tmp_path, KEY.openssh_public_key, added, MESSAGE)
    for signature in (added, _sign_with_reserved_field(b"a tag", b""), _sign_with_reserved_field(b"a tag", b"a bag")):
        with pytest.raises(SignatureError):
            verify_sshsig(KEY.public_key, NAMESPACE, MESSAGE, signature)


def test_ssh_keygen_reads_our_key_file(tmp_path: Path) -> None:
    """ssh-keygen can sign with the key in that file."""
    path = tmp_path / "key"
    path.touch(mode=0o600)
    path.write_bytes(KEY.dump())
    (tmp_path / "message").write_bytes(MESSAGE)
    assert _run_ssh_keygen("-Y", "sign", "-f", str(path), "-n", NAMESPACE, str(tmp_path / "message"))
    verify_sshsig(KEY.public_key, NAMESPACE, MESSAGE, dearmor((tmp_path / "message.sig").read_text()))


def _make_fido_signature(key: Ed25519PrivateKey, public: OperatorPublicKey, *flags: int) -> bytes:
    """Sign like a FIDO device (PROTOCOL.u2f, PROTOCOL.sshsig). Without flags, nothing confirms a touch."""
    hashed = encode_ssh_string(hashlib.sha512(MESSAGE).digest())
    signed = (
        b"SSHSIG"
        + encode_ssh_string(NAMESPACE.encode())
        + encode_ssh_string(b"")
        + encode_ssh_string(b"sha512")
        + hashed
    )
    trailer = bytes(flags) + struct.pack(">I", 7) if flags else b""
    application = hashlib.sha256(public.application.encode()).digest()
    raw = key.sign(application + trailer + hashlib.sha256(signed).digest())
    inner = encode_ssh_string(FIDO_KEY_TYPE.encode()) + encode_ssh_string(raw) + trailer
    outer = (
        encode_ssh_string(public.to_wire())
        + encode_ssh_string(NAMESPACE.encode())
        + encode_ssh_string(b"")
        + encode_ssh_string(b"sha512")
        + encode_ssh_string(inner)
    )
    return b"SSHSIG" + struct.pack(">I", 1) + outer


def test_a_fido_signature_is_valid_only_if_the_device_was_touched(tmp_path: Path) -> None:
    """ssh-keygen also accepts the valid signature."""
    device = Ed25519PrivateKey.generate()
    public = OperatorPublicKey(kind=FIDO_KEY_TYPE, ed25519=device.public_key().public_bytes_raw(), application="ssh:")
    assert OperatorPublicKey.from_line(public.to_line("token")) == public
    signature = _make_fido_signature(device, public, 1)
    verify_sshsig(public, NAMESPACE, MESSAGE, signature)
    assert _is_verified_by_ssh_keygen(tmp_path, public.to_line(), signature, MESSAGE)
    for untouched in (_make_fido_signature(device, public, 0), _make_fido_signature(device, public)):
        with pytest.raises(SignatureError, match="touched"):
            verify_sshsig(public, NAMESPACE, MESSAGE, untouched)


DEVICE = FidoDevice(1)
DEVICE_SIGNATURE = DEVICE.make_signature(build_signed_data(NAMESPACE, MESSAGE))
INVALID_DEVICE_SIGNATURES = {
    "the counter is cut off": (DEVICE_SIGNATURE[:-4], "not an Ed25519 signature"),
    "flags and counter are left out": (DEVICE_SIGNATURE[:-5], "not touched"),
    "the signature is cut off": (DEVICE_SIGNATURE[:-6], "truncated"),
    "bytes follow the counter": (DEVICE_SIGNATURE + b".", "not an Ed25519 signature"),
    "the counter was changed": (DEVICE_SIGNATURE[:-1] + b".", "does not verify"),
    "it is the kind that files have": (
        encode_ssh_string(b"ssh-ed25519") + encode_ssh_string(bytes(64)),
        "the signature is of another type than its key",
    ),
}


@pytest.mark.parametrize(("wire", "told"), INVALID_DEVICE_SIGNATURES.values(), ids=INVALID_DEVICE_SIGNATURES)
def test_a_device_signature_has_one_canonical_encoding(wire: bytes, told: str) -> None:
    """Missing, added and changed bytes are refused."""
    verify_sshsig(DEVICE.public, NAMESPACE, MESSAGE, encode_sshsig(DEVICE.public, NAMESPACE, DEVICE_SIGNATURE))
    with pytest.raises(SignatureError, match=told):
        verify_sshsig(DEVICE.public, NAMESPACE, MESSAGE, encode_sshsig(DEVICE.public, NAMESPACE, wire))


def test_a_signature_is_bound_to_key_namespace_and_message() -> None:
    """Another key, namespace or message raises SignatureError."""
    verify_sshsig(KEY.public_key, NAMESPACE, MESSAGE, SIGNATURE)
    for public, namespace, message in (
        (OTHER.public_key, NAMESPACE, MESSAGE),
        (KEY.public_key, "file", MESSAGE),
        (KEY.public_key, NAMESPACE, MESSAGE + b"!"),
    ):
        with pytest.raises(SignatureError):
            verify_sshsig(public, namespace, message, SIGNATURE)


def test_a_flipped_bit_anywhere_is_refused() -> None:
    """Every bit is verified."""
    for bit in range(len(SIGNATURE) * 8):
        forged = bytearray(SIGNATURE)
        forged[bit // 8] ^= 1 << bit % 8
        with pytest.raises(SignatureError):
            verify_sshsig(KEY.public_key, NAMESPACE, MESSAGE, bytes(forged))


def test_a_signature_has_one_canonical_encoding() -> None:
    """Bytes cannot move between its fields."""
    split = SIGNATURE[:-68] + struct.pack(">I", 59) + SIGNATURE[-64:]
    with pytest.raises(SignatureError):
        verify_sshsig(KEY.public_key, NAMESPACE, MESSAGE, split)


@given(st.one_of(st.binary(max_size=300), st.integers(0, len(SIGNATURE) - 1).map(lambda size: SIGNATURE[:size])))
def test_arbitrary_and_truncated_bytes_are_refused(signature: bytes) -> None:
    """These inputs, and trailing bytes, raise SignatureError and no other exception."""
    for forged in (signature, SIGNATURE + signature + b"\x00"):
        with pytest.raises(SignatureError):
            verify_sshsig(KEY.public_key, NAMESPACE, MESSAGE, forged)


@given(st.binary(max_size=120))
def test_malformed_public_keys_are_refused(wire: bytes) -> None:
    """A malformed key raises FormatError, and no other exception."""
    with pytest.raises(FormatError):
        OperatorPublicKey.from_wire(wire)
    with pytest.raises(FormatError):
        OperatorPublicKey.from_wire(KEY.public_key.to_wire() + wire + b"\x00")
    with pytest.raises(FormatError):
        OperatorPublicKey.from_line(wire.decode("latin-1"))


def test_a_line_must_name_the_type_of_its_key() -> None:
    """The comment does not matter."""
    kind, key, _ = KEY.openssh_public_key.split(" ", 2)
    assert OperatorPublicKey.from_line(f"{kind} {key} any words") == KEY.public_key
    with pytest.raises(FormatError):
        OperatorPublicKey.from_line(f"ssh-rsa {key}")


def test_armor_round_trips() -> None:
    """Text that is not an armored signature is refused."""
    assert dearmor(armor(SIGNATURE)) == SIGNATURE
    for text in (
        "",
        armor(SIGNATURE).replace("BEGIN", "START"),
        armor(SIGNATURE).replace("END", "STOP"),
        armor(SIGNATURE).replace("A", "*"),
    ):
        with pytest.raises(FormatError):
            dearmor(text)


@pytest.mark.slow
def test_invalid_key_files_are_refused(tmp_path: Path) -> None:
    """Garbage, other algorithms and encrypted files raise FormatError."""
    with pytest.raises(FormatError):
        OperatorKey.load(b"garbage")
    for name, algorithm, passphrase in (("ecdsa", "ecdsa", ""), ("locked", "ed25519", "long passphrase")):
        assert _run_ssh_keygen("-q", "-t", algorithm, "-N", passphrase, "-f", str(tmp_path / name))
        with pytest.raises(FormatError):
            OperatorKey.load((tmp_path / name).read_bytes())


def test_the_ed25519_signature_is_over_label_and_message() -> None:
    """Modules can verify it. The repr of a key shows only its comment."""
    verify_ed25519(
        KEY.ed25519,
        DomainSeparationLabel.SESSION_HELLO,
        b"hello",
        KEY.sign_ed25519(DomainSeparationLabel.SESSION_HELLO, b"hello"),
    )
    assert repr(KEY) == "<OperatorKey 'first operator'>"


def test_the_application_of_a_fido_key_must_be_utf_8() -> None:
    """A key of the wrong length is also refused."""
    public = OperatorPublicKey(kind=FIDO_KEY_TYPE, ed25519=bytes(32), application="ssh:")
    with pytest.raises(FormatError):
        OperatorPublicKey.from_wire(public.to_wire().replace(b"ssh:", b"\xff\xff\xff\xff"))
    with pytest.raises(FormatError):
        OperatorPublicKey.from_wire(
            OperatorPublicKey(kind=FIDO_KEY_TYPE, ed25519=bytes(31), application="ssh:").to_wire()
        )
    with pytest.raises(FormatError):
        OperatorPublicKey.from_line("ssh-ed25519 !!!! comment")
