"""The age format, in both directions against the program age."""

import hashlib
import io
import subprocess
from pathlib import Path

import pytest

from keystead.errors import FormatError, SealError
from keystead.primitives import age, bech32

PROGRAMS = Path(__file__).parents[3] / ".venv-clients" / "bin"
IDENTITY = age.Identity(bytes(range(32)))
OTHER = age.Identity(bytes(32))
FILE_KEY = bytes(range(16))
SIZES = [0, 1, age.CHUNK_BYTES - 1, age.CHUNK_BYTES, age.CHUNK_BYTES + 1, 2 * age.CHUNK_BYTES]


def encrypt(plaintext: bytes, *recipients: str) -> bytes:
    stanzas = [age.wrap_file_key(FILE_KEY, recipient) for recipient in recipients]
    header = age.build_header(FILE_KEY, [age.Stanza(("unknown", "kind"), bytes(48)), *stanzas])
    return header.encode() + b"".join(age.encrypt_payload(FILE_KEY, bytes(16), [plaintext[:7], b"", plaintext[7:]]))


def decrypt(file: bytes, identity: age.Identity = IDENTITY) -> bytes:
    header = age.parse_header(file)
    payload = io.BytesIO(file[len(header.encode()) :])
    return b"".join(age.decrypt_payload(identity.unwrap_file_key(header), payload))


def run(program: str, *arguments: object, given: bytes = b"") -> bytes:
    return subprocess.run(
        [PROGRAMS / program, *map(str, arguments)], input=given, capture_output=True, check=True
    ).stdout


@pytest.mark.slow
@pytest.mark.parametrize("size", SIZES)
def test_the_program_decrypts_our_file_with_our_key(size: int, tmp_path: Path) -> None:
    plaintext = hashlib.shake_128().digest(size)
    (tmp_path / "key").write_text(IDENTITY.format())
    file = encrypt(plaintext, OTHER.recipient, IDENTITY.recipient)
    assert run("age", "--decrypt", "--identity", tmp_path / "key", given=file) == plaintext


@pytest.mark.slow
@pytest.mark.parametrize("size", SIZES)
def test_we_decrypt_the_file_of_the_program_with_its_key(size: int) -> None:
    plaintext = hashlib.shake_128().digest(size)
    key_file = run("age-keygen", "-pq")
    identity = age.Identity.parse(key_file.decode().split()[-1])
    assert run("age-keygen", "-y", given=key_file).decode().strip() == identity.recipient
    file = run("age", "-r", OTHER.recipient, "-r", identity.recipient, given=plaintext)
    assert decrypt(file, identity) == plaintext


def test_another_key_opens_nothing() -> None:
    with pytest.raises(SealError, match="not encrypted to this key"):
        decrypt(encrypt(b"x", OTHER.recipient))


def test_a_changed_header_is_rejected() -> None:
    with pytest.raises(SealError, match="header was changed"):
        decrypt(encrypt(b"x", IDENTITY.recipient).replace(b"unknown", b"changed"))


@pytest.mark.parametrize("removed", [1, 17, 17 + age.CHUNK_BYTES + 16])
def test_a_truncated_file_is_rejected_even_between_chunks(removed: int) -> None:
    with pytest.raises(SealError, match="cut short"):
        decrypt(encrypt(bytes(age.CHUNK_BYTES + 1), IDENTITY.recipient)[:-removed])


def test_appended_bytes_are_rejected() -> None:
    with pytest.raises(SealError, match="changed"):
        decrypt(encrypt(bytes(age.CHUNK_BYTES), IDENTITY.recipient) + b"x")


def test_a_recipient_stanza_of_the_wrong_size_is_rejected() -> None:
    stanza = age.wrap_file_key(FILE_KEY + b"x", IDENTITY.recipient)
    with pytest.raises(FormatError, match="wrong size"):
        IDENTITY.unwrap_file_key(age.build_header(FILE_KEY + b"x", [stanza]))


@pytest.mark.parametrize(
    "line",
    [
        "",
        IDENTITY.format()[:-1],
        IDENTITY.format().replace("Q", "P"),
        bech32.encode("age-secret-key-", bytes(32)).upper(),
        bech32.encode("age-secret-key-pq-", bytes(31)).upper(),
    ],
)
def test_only_an_intact_post_quantum_key_is_accepted(line: str) -> None:
    with pytest.raises(FormatError):
        age.Identity.parse(line)


def test_an_empty_last_chunk_is_rejected_after_other_chunks(monkeypatch: pytest.MonkeyPatch) -> None:
    chunks = [(bytes(12), bytes(age.CHUNK_BYTES)), ((1).to_bytes(11) + b"\1", b"")]
    with monkeypatch.context() as patch:
        patch.setattr(age, "_split_into_chunks", lambda *_: chunks)
        file = encrypt(b"", IDENTITY.recipient)
    with pytest.raises(SealError, match="empty chunk"):
        decrypt(file)
