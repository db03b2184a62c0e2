"""Passphrases, PINs and key files open stored data, so a file that gave certain bytes must always give them."""

import codecs
import getpass
import io
import textwrap
from base64 import b64encode
from pathlib import Path

import pytest
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import ec

from keystead.admin.database_options import build_pgpass_content
from keystead.admin.domain.signing import load_key
from keystead.admin.recovery.commands import read_passphrases
from keystead.backup.full.recovery_keys import read_recovery_key
from keystead.client.key_changes import ask_passphrase
from keystead.core.key_text import normalize_key
from keystead.errors import KeysteadError
from keystead.host.object_store import load_request_signer
from keystead.host.system import HostDisk
from keystead.persistence.engines.postgresql_options import _read_password
from keystead.primitives import age
from keystead.primitives.openssh import OperatorKey
from keystead.primitives.owner_keys import convert_private_key_to_der
from keystead.services.device.pin import PinFile
from tests.simulators.simulated_host import SeededRandomness

ENCODERS = {
    "UTF-8": str.encode,
    "UTF-8 with a mark": lambda text: codecs.BOM_UTF8 + text.encode(),
    "UTF-16LE with a mark": lambda text: codecs.BOM_UTF16_LE + text.encode("utf-16-le"),
    "UTF-16BE with a mark": lambda text: codecs.BOM_UTF16_BE + text.encode("utf-16-be"),
    "UTF-16LE": lambda text: text.encode("utf-16-le"),
    "UTF-16BE": lambda text: text.encode("utf-16-be"),
}
SECRETS = (
    "7",
    "1234",
    " two  spaces\tand a tab ",
    "grün und gru\u0308n",
    "a\u4e00 \u4e0a",  # in UTF-16, these have a zero byte and the byte of a line feed
    "é\U0001f511",
    "in\ufeffside\u00a0\u200b\ufffd",
    r"> \n # 'quoted'",
)
KEY_LAYOUTS = {
    "as written": str,
    "lines of Windows": lambda text: text.replace("\n", "\r\n"),
    "one line": lambda text: text.replace("\n", " "),
    "escaped line ends": lambda text: text.replace("\n", "\\r\\n"),
    "wrapped": lambda text: "\n".join(textwrap.fill(line, 50) for line in text.splitlines()),
    "quoted in a mail": lambda text: textwrap.indent(text, "> > "),
    "invisible characters": lambda text: "\u00ad".join(text[start : start + 9] for start in range(0, len(text), 9)),
    "no-break spaces": lambda text: textwrap.indent(text, " ").replace(" ", "\u00a0"),
    "below a title": lambda text: f"Schlüssel für Köln\n\n{text}",
}
IDENTITY = age.Identity(bytes(range(32)))
OPERATOR = OperatorKey.generate(SeededRandomness(1, "Ada"), "Ada")
OWNER_PEM, OWNER_DER = (
    ec.derive_private_key(7, ec.SECP256R1()).private_bytes(
        encoding, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
    )
    for encoding in (serialization.Encoding.PEM, serialization.Encoding.DER)
)
each_encoding = pytest.mark.parametrize("encode", ENCODERS.values(), ids=ENCODERS)


@pytest.fixture
def save(tmp_path):
    def write(content):
        (tmp_path / "saved").write_bytes(content)
        return tmp_path / "saved"

    return write


@pytest.fixture
def pipe(monkeypatch):
    def read(content, encoding="utf-8"):
        monkeypatch.setattr("keystead.client.key_changes.getpass", vars(getpass)["fallback_getpass"])
        monkeypatch.setattr("sys.stdin", io.TextIOWrapper(io.BytesIO(content), encoding))
        return ask_passphrase(Path("key"))

    return read


def list_passphrases(file):
    return [bytes(passphrase.view) for passphrase in read_passphrases(file)]


def read_owner_key(content):
    return convert_private_key_to_der(normalize_key(content), pytest.fail)[1]


@each_encoding
@pytest.mark.parametrize("line_end", ["", "\n", "\r\n", "\r\n\r\n"])
def test_a_secret_loses_only_its_mark_and_line_end(save, encode, line_end):
    for secret in SECRETS:
        file = save(encode(secret + line_end))
        assert list_passphrases(file)[0] == secret.encode()
        assert PinFile(file, HostDisk(file.parent)).read() == secret
        assert _read_password(str(file)) == secret
        assert build_pgpass_content(file) == f"*:*:*:*:{secret}\n".encode()


@each_encoding
def test_only_the_first_mark_is_removed(save, encode):
    marked = encode("\ufeff1234") if encode("") else encode("\ufeff\ufeff1234")
    assert list_passphrases(save(marked))[0] == "\ufeff1234".encode()


@each_encoding
def test_a_pin_is_the_first_line_and_a_passphrase_is_all_lines(save, encode):
    file = save(encode("one\r\ntwo\r\n"))
    assert PinFile(file, HostDisk(file.parent)).read() == "one"
    assert list_passphrases(file)[0] == b"one\r\ntwo"


@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16-le", "utf-16-be", "utf-32-le", "utf-32-be"])
def test_a_passphrase_file_is_also_tried_as_plain_utf8(save, encoding):
    """Some recovery members were sealed under the file's bytes as they are."""
    content = "six words".encode(encoding)
    assert content in list_passphrases(save(content))


@each_encoding
def test_a_piped_passphrase_is_the_first_line(pipe, encode):
    """OpenSSL makes a carriage return, and the mark of UTF-8, part of the passphrase."""
    mark = codecs.BOM_UTF8 if encode("") == codecs.BOM_UTF8 else b""
    for secret in SECRETS:
        assert pipe(encode(secret)) == mark + secret.encode()
        assert pipe(encode(f"{secret}\nyes\n")) == mark + secret.encode()
        assert pipe(encode(f"{secret}\r\n")) == mark + secret.encode() + b"\r"


@pytest.mark.parametrize(
    "read",
    [read_passphrases, _read_password, build_pgpass_content, lambda file: PinFile(file, HostDisk(file.parent)).read()],
)
@pytest.mark.parametrize("content", ["s3cret grün".encode("cp1252"), "s3cret".encode("utf-16") + b"\n"])
def test_an_undecodable_secret_is_refused_without_being_quoted(save, read, content):
    with pytest.raises(KeysteadError, match=r"saved.*UTF-8") as raised:
        read(save(content))
    error = raised.value
    while error is not None:
        assert "s3cret" not in repr(error).replace("\\x00", "")
        error = error.__context__


def test_a_piped_passphrase_may_be_in_the_code_page_of_standard_input(pipe):
    assert pipe("grün\n".encode("cp1252"), "cp1252") == pipe("grün\n".encode(), "cp1252") == "grün".encode()


@each_encoding
def test_the_credentials_of_an_object_store_are_read_in_each_encoding(save, monkeypatch, encode):
    monkeypatch.setattr("keystead.host.object_store.Signer", lambda *arguments: arguments)
    expected = load_request_signer(save(b"id\nsecret\n"), "region")
    assert load_request_signer(save(encode("id\r\nsecret\r\n")), "region") == expected


@pytest.mark.parametrize("encode", [*ENCODERS.values(), lambda text: text.encode("cp1252")], ids=[*ENCODERS, "cp1252"])
@pytest.mark.parametrize("reformat", KEY_LAYOUTS.values(), ids=KEY_LAYOUTS)
def test_a_key_file_opens_however_it_was_kept(save, reformat, encode):
    """The copy in a password manager or a mail may be the only one."""
    recovery_key = f"# public key: {IDENTITY.recipient}\n{IDENTITY.format()}\n"
    assert read_recovery_key(save(encode(reformat(recovery_key)))).seed == IDENTITY.seed
    assert load_key(save(encode(reformat(OPERATOR.dump().decode())))).public_key == OPERATOR.public_key
    assert read_owner_key(encode(reformat(OWNER_PEM.decode()))) == OWNER_DER


@pytest.mark.parametrize(
    "content",
    [OWNER_DER, b64encode(OWNER_DER), b'"%b"' % b64encode(OWNER_DER), OWNER_DER.hex().encode(), b64encode(OWNER_PEM)],
    ids=["DER", "Base64", "Base64 in quotes", "hexadecimal", "PEM in Base64"],
)
def test_the_private_key_of_an_owner_opens_in_each_notation(content):
    assert read_owner_key(content) == OWNER_DER
