"""A key file is imported as what it is, or refused with what was found."""

import getpass
import io
import shlex
import subprocess
from base64 import b64encode
from pathlib import Path

import pytest
from cryptography import x509
from cryptography.hazmat.primitives.asymmetric import ed25519, x25519
from cryptography.hazmat.primitives.serialization import (
    BestAvailableEncryption,
    Encoding,
    NoEncryption,
    PrivateFormat,
    PublicFormat,
    load_pem_private_key,
    pkcs12,
)

from keystead.client.key_import import _parse_file, _require_random_material, parse_material
from keystead.errors import ForbiddenError, FormatError
from keystead.primitives.owner_keys import describe_pkcs12_key
from tests.certificates import create_localhost_certificate

SECRET = bytes(range(200, 232))
KEY = ed25519.Ed25519PrivateKey.from_private_bytes(SECRET)
DER = KEY.private_bytes(Encoding.DER, PrivateFormat.PKCS8, NoEncryption())
OPENSSH = KEY.private_bytes(Encoding.PEM, PrivateFormat.OpenSSH, NoEncryption())
REFUSED_FILES = {
    "empty": b"",
    "16 bytes, but SYMMETRIC_DEFAULT needs 32": SECRET[:16],
    "has 16 bytes in hex": SECRET[:16].hex().encode() + b"\n",
    "text with 16 bytes in hex": SECRET[:16].hex().encode(),
    "text with 32 bytes": "pässword, pässword, pässword!".encode(),
    "33 bytes including a line end": SECRET + b"\n",
    "64 bytes": SECRET * 2,
    "type PUBLIC KEY": KEY.public_key().public_bytes(Encoding.PEM, PublicFormat.SubjectPublicKeyInfo),
    "OpenSSH public key": KEY.public_key().public_bytes(Encoding.OpenSSH, PublicFormat.OpenSSH) + b" a@b\n",
    "no readable private key": OPENSSH[:200],
    "X25519": x25519.X25519PrivateKey.generate().private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption()),
}


def test_a_private_key_is_read_in_each_format_without_a_question():
    for content in (DER, OPENSSH, pkcs12.serialize_key_and_certificates(None, KEY, None, None, NoEncryption())):
        assert parse_material(content, None, None, pytest.fail) == ("ECC_NIST_EDWARDS25519", DER)


def test_only_an_encrypted_key_has_a_wrong_passphrase():
    encryption = BestAvailableEncryption(b"right")
    for content in (
        KEY.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, encryption),
        pkcs12.serialize_key_and_certificates(None, KEY, None, None, encryption),
    ):
        assert parse_material(content, None, None, lambda: b"right")[1] == DER
        with pytest.raises(FormatError, match="passphrase"):
            parse_material(content, None, None, lambda: b"wrong")


@pytest.mark.parametrize(
    ("chosen", "given"), [("right", "right \r"), ("right", "\ufeffright"), ("right ", "right "), ("\xe9", "e\u0301")]
)
def test_invisible_characters_in_the_passphrase_of_a_key_do_not_matter(chosen, given):
    content = pkcs12.serialize_key_and_certificates(None, KEY, None, None, BestAvailableEncryption(chosen.encode()))
    assert parse_material(content, None, None, given.encode)[1] == DER
    assert describe_pkcs12_key(content, given.encode)


@pytest.mark.parametrize("found", REFUSED_FILES)
def test_a_refusal_says_what_was_found(found):
    with pytest.raises(FormatError, match=found):
        parse_material(REFUSED_FILES[found], None, None, pytest.fail)


@pytest.mark.parametrize(
    ("content", "encoding"), [(b"a" * 32, "raw"), (bytes(32), None), (b"\xff\xfe" + b"N" * 30, None)]
)
def test_binary_files_and_declared_text_are_raw_material(content, encoding):
    assert parse_material(content, None, encoding, pytest.fail)[1] == content


def test_an_encrypted_openssh_key_is_refused_without_a_question_and_read_as_advised(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    subprocess.run(["ssh-keygen", "-q", "-t", "ed25519", "-a", "1", "-N", "words", "-f", "COPY"], check=True)
    advised = "ssh-keygen -p -N '' -f COPY"
    with pytest.raises(FormatError, match=advised):
        parse_material(Path("COPY").read_bytes(), None, None, pytest.fail)
    subprocess.run([*shlex.split(advised), "-P", "words"], check=True)
    assert parse_material(Path("COPY").read_bytes(), None, None, pytest.fail)[0] == "ECC_NIST_EDWARDS25519"


def test_without_a_terminal_a_missing_passphrase_differs_from_a_wrong_one(monkeypatch, capsys):
    monkeypatch.setattr("keystead.client.key_changes.getpass", vars(getpass)["fallback_getpass"])
    monkeypatch.setattr("sys.stdin", io.TextIOWrapper(io.BytesIO(b"right\nwrong\n"), "utf-8"))
    content = KEY.private_bytes(Encoding.DER, PrivateFormat.PKCS8, BestAvailableEncryption(b"right"))
    assert _parse_file(Path("key"), content, None, None)[1] == DER
    for problem in ("passphrase is wrong", "no passphrase was given"):
        with pytest.raises(ForbiddenError, match=problem) as refusal:
            _parse_file(Path("key"), content, None, None)
        assert "RSA" not in refusal.value.next_step
    assert not capsys.readouterr().err


@pytest.mark.parametrize("encode", [bytes, b64encode])
@pytest.mark.parametrize(
    ("name", "has_certificate", "expected"),
    [(b"retired", True, "named retired"), (None, True, "of CN=localhost"), (None, False, "without a certificate")],
)
def test_the_key_from_a_keystore_is_named(name, has_certificate, expected, encode, tmp_path, monkeypatch, capsys):
    certificate_file, key_file = create_localhost_certificate(tmp_path)
    certificate = x509.load_pem_x509_certificate(certificate_file.read_bytes()) if has_certificate else None
    key = load_pem_private_key(key_file.read_bytes(), None)
    content = pkcs12.serialize_key_and_certificates(name, key, certificate, None, BestAvailableEncryption(b"right"))
    answers = iter(["right"])  # the user is asked only once
    monkeypatch.setattr("keystead.client.key_changes.getpass", lambda *_, **__: next(answers))
    _parse_file(Path("keys.p12"), encode(content), None, None)
    printed = capsys.readouterr().err
    assert expected in printed
    assert "only the first is read" in printed


def test_a_keystore_without_a_private_key_names_the_limit_for_symmetric_keys(tmp_path):
    certificate = x509.load_pem_x509_certificate(create_localhost_certificate(tmp_path)[0].read_bytes())
    content = pkcs12.serialize_key_and_certificates(None, None, certificate, None, NoEncryption())
    with pytest.raises(ForbiddenError, match="symmetric keys cannot be read") as refusal:
        _parse_file(Path("keys.p12"), content, None, None)
    assert "KeyStore.getKey" in refusal.value.next_step


@pytest.mark.parametrize("header", ["feedfeed00000002", "cececece00000002"])
def test_an_older_java_keystore_is_recognized(header):
    with pytest.raises(FormatError, match="JKS or JCEKS keystore; convert it"):
        parse_material(bytes.fromhex(header) + bytes(500), None, None, pytest.fail)


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16", "utf-16-le", "utf-16-be"])
def test_a_piped_passphrase_is_read_as_windows_saves_it(monkeypatch, encoding):
    passphrase = "grün 上"  # in UTF-16, the last character has the byte of a line feed
    content = KEY.private_bytes(Encoding.DER, PrivateFormat.PKCS8, BestAvailableEncryption(passphrase.encode()))
    monkeypatch.setattr("keystead.client.key_changes.getpass", vars(getpass)["fallback_getpass"])
    monkeypatch.setattr("sys.stdin", io.TextIOWrapper(io.BytesIO(f"{passphrase}\r\n".encode(encoding)), "utf-8"))
    assert _parse_file(Path("key"), content, None, None)[1] == DER
    monkeypatch.setattr("sys.stdin", io.TextIOWrapper(io.BytesIO("grün".encode("cp1252")), "utf-8"))
    with pytest.raises(ForbiddenError, match="passphrase on standard input"):
        _parse_file(Path("key"), content, None, None)


@pytest.mark.parametrize("material", [bytes(32), bytes(range(32)), bytes(range(1, 65))])
def test_a_placeholder_is_imported_only_after_a_yes(material):
    with pytest.raises(ForbiddenError, match="anyone can guess it"):
        _require_random_material(Path("key"), material, yes=False)
    _require_random_material(Path("key"), material, yes=True)
