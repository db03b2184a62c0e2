"""Text files may have any common encoding; errors name file, line, column and character."""

import codecs
from collections.abc import Callable
from functools import partial
from pathlib import Path

import msgspec
import pytest

from keystead.admin.domain.changes import build_change_to_add_operator
from keystead.admin.domain.files import read_signatures
from keystead.admin.domain.signing import load_key, sign_with_key_file
from keystead.admin.iam.explain_policy import _read_grants
from keystead.admin.iam.principals import read_policy
from keystead.admin.recovery.commands import choose_passphrase, read_passphrases
from keystead.bootstrap.key_stores import _read_certificates as certificates
from keystead.bootstrap.runtime.service_config import load_operator_identity
from keystead.bootstrap.runtime.trust_anchors import load_trusted_key
from keystead.bootstrap.security_module import _read_pinned_domain_id
from keystead.core.domain.change_request import SSHSIG_NAMESPACE
from keystead.core.policy.document import PolicyKind
from keystead.core.policy.key_policy import build_default_policy
from keystead.core.text import decode_text
from keystead.errors import FormatError, OperatorError
from keystead.host.config.toml_io import load
from keystead.host.endpoint import read_credentials
from keystead.identifiers import AccountId
from keystead.primitives.openssh import OperatorKey, armor
from keystead.primitives.secret import Secret
from tests.simulators.simulated_host import SeededRandomness

ADA = OperatorKey.generate(SeededRandomness(1, "Ada"), "Ada")
GRANTS = (
    '{"Grants": [{"GrantId": "1", "GranteePrincipal": "arn:aws:iam::111122223333:root", "Operations": ["Decrypt"]}]}'
)
FILE_ENCODERS = {
    "UTF-8 with a mark": lambda text: codecs.BOM_UTF8 + text.encode(),
    "UTF-16": lambda text: codecs.BOM_UTF16_LE + text.encode("utf-16-le"),
    "UTF-16, big end first": lambda text: codecs.BOM_UTF16_BE + text.encode("utf-16-be"),
    "UTF-16 without a mark": lambda text: text.encode("utf-16-le"),
    "UTF-16 without a mark, big end first": lambda text: text.encode("utf-16-be"),
    "lines of Windows": lambda text: text.replace("\n", "\r\n").encode(),
}


def read_passphrase_bytes(*passphrases: Secret) -> list[bytes]:
    """Return the bytes of the passphrases."""
    return [bytes(one.view) for one in passphrases]


class Account(msgspec.Struct, forbid_unknown_fields=True):
    """A configuration."""

    account: str
    regions: list[str]


READERS: dict[str, tuple[str, Callable[[Path], object]]] = {
    "policy": (build_default_policy(AccountId("123456789012")), lambda file: read_policy(file, PolicyKind.KEY)[1]),
    "grants": (GRANTS, _read_grants),
    "configuration": ('account = "1"\nregions = ["a",\n"b"]\n', lambda file: load(file, Account)),
    "public key": (f"{ADA.openssh_public_key}\n", lambda file: build_change_to_add_operator("Ada", file, ["govern"])),
    "key of a service": (f"{ADA.openssh_public_key}\n", partial(load_trusted_key, field="key_stores")),
    "private key": (ADA.dump().decode(), lambda file: load_key(file).public_key),
    "key that signs": (ADA.dump().decode(), lambda file: sign_with_key_file(file, b"request")),
    "key of a role": (ADA.dump().decode(), lambda file: load_operator_identity(str(file)).operator),
    "signature": (armor(ADA.sign(SSHSIG_NAMESPACE, b"request")), lambda file: read_signatures([file])),
    "certificates": ("-----BEGIN CERTIFICATE-----\n", lambda file: certificates(file).splitlines()),
    "pin": (f"{'ab' * 32}\n", _read_pinned_domain_id),
    "passphrase": ("six words that dice have chosen\n", lambda file: read_passphrase_bytes(*read_passphrases(file))[0]),
    "new passphrase": (
        "six words that dice have chosen\n",
        lambda file: read_passphrase_bytes(choose_passphrase(file)),
    ),
    "credentials": ('{"access_key_id": "a", "secret_access_key": "s"}', lambda file: read_credentials(file.parent)),
}


@pytest.mark.parametrize("saved", FILE_ENCODERS)
@pytest.mark.parametrize("kind", READERS)
def test_a_file_is_read_the_same_in_every_encoding(tmp_path: Path, kind: str, saved: str) -> None:
    """Windows editors write byte-order marks, and its shell writes UTF-16."""
    text, read = READERS[kind]
    file = tmp_path / "credentials"
    file.write_bytes(text.encode())
    expected = read(file)
    assert expected
    file.write_bytes(FILE_ENCODERS[saved](text))
    assert read(file) == expected


@pytest.mark.parametrize(
    ("kind", "text", "told"),
    [
        ("policy", '{\n  "Version": "2012-10-17",\n}', "file, line 2, column 26, a comma after the last value"),
        ("policy", '{\n\u00a0 "Version": "2012-10-17"}', r"file, line 2, column 1 \(NO-BREAK SPACE\)"),
        ("policy", "{\u201cVersion\u201d: 1}", r"file, line 1, column 2 \(LEFT DOUBLE QUOTATION MARK\)"),
        ("policy", '{"Statement": {"Sid": "\u03b1"}}', r"file, line 1, column 24 \(GREEK SMALL LETTER ALPHA\)"),
        ("grants", '{"Grants": [],}', "file does not contain grants: line 1, column 14, a comma after the last value"),
        ("configuration", 'account\u00a0= "1"', r"file is not TOML: .*line 1, column 8\): NO-BREAK SPACE"),
        ("configuration", 'account = "1",', r"file is not TOML: .*line 1, column 14\)"),
        (
            "public key",
            ADA.openssh_public_key.replace("AAAA", "AA\u2013AA"),
            r"file, line 1, column 15 \(EN DASH\)",
        ),
        ("new passphrase", "six\u00a0words that dice have chosen", r"line 1, column 4 \(NO-BREAK SPACE\)"),
    ],
)
def test_an_invalid_character_is_named(tmp_path: Path, kind: str, text: str, told: str) -> None:
    """A character that looks like a space is hard to find by eye."""
    file = tmp_path / "file"
    file.write_text(text)
    with pytest.raises(OperatorError, match=told):
        READERS[kind][1](file)


def test_any_space_character_separates_the_fields_of_a_public_key(tmp_path: Path) -> None:
    """Lines copied from a web page may contain other kinds of spaces."""
    file = tmp_path / "ada.pub"
    file.write_text(ADA.openssh_public_key.replace(" ", "\u00a0"))
    assert build_change_to_add_operator("Ada", file, []).operator.public_key == ADA.public_key


def test_undecodable_bytes_are_rejected_with_their_position() -> None:
    """A letter in a legacy encoding is ambiguous."""
    with pytest.raises(FormatError, match=r"^line 2, column 3 is not valid UTF-8"):
        decode_text("ab\nM\u00fcller".encode("latin-1").replace(b"M", b"Mu"))


def test_a_passphrase_that_was_set_with_a_byte_order_mark_still_works(tmp_path: Path) -> None:
    """Former versions treated the mark as the first character."""
    file = tmp_path / "file"
    file.write_bytes(codecs.BOM_UTF8 + b"six words\n")
    assert read_passphrase_bytes(*read_passphrases(file)) == [b"six words", codecs.BOM_UTF8 + b"six words"]
