"""Keys, certificates and signatures work as people save them, through the commands' own readers."""

import ssl
import textwrap
from base64 import b64encode
from functools import partial
from pathlib import Path

import pytest
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec, ed25519

from keystead.admin.domain.changes import build_change_to_add_operator
from keystead.admin.domain.files import read_signatures
from keystead.admin.domain.signing import load_key
from keystead.admin.provision.setup.certificate_checks import check_certificate_files
from keystead.admin.provision.up import read_certificate_names
from keystead.backup.full.recovery_keys import read_recovery_key
from keystead.client.signatures import SignatureOptions, verify_file
from keystead.client.streams import read_file
from keystead.core.domain.change_request import SSHSIG_NAMESPACE
from keystead.core.text import MAX_FILE_BYTES
from keystead.errors import OperatorError
from keystead.host.client_options import ConnectionOptions
from keystead.host.listener import ReloadableCertificate
from keystead.host.pem_files import load_ca_bundle
from keystead.primitives import age
from keystead.primitives.openssh import OperatorKey, armor
from tests.certificates import create_localhost_certificate
from tests.simulators.simulated_host import SeededRandomness

ADA = OperatorKey.generate(SeededRandomness(1, "Ada"), "Ada")
IDENTITY, OTHER_IDENTITY = age.Identity(bytes(range(32))), age.Identity(bytes(32))
LAYOUTS = {
    "one line": lambda text: text.replace("\n", " ").encode(),
    "no line ends": lambda text: text.replace("\n", "").encode(),
    "escaped line ends": lambda text: text.replace("\n", "\\n").encode(),
    "wrapped": lambda text: "\n".join(textwrap.fill(line, 50) for line in text.splitlines()).encode(),
    "indented": lambda text: textwrap.indent(text, "\u00a0 ").encode(),
    "quoted in a mail": lambda text: textwrap.indent(text, "> ").encode(),
    "below a title": lambda text: f"Schlüssel für Köln\n\n{text}".encode("cp1252"),
    "from PowerShell": lambda text: text.replace("\n", "\r\n").encode("utf-16"),
}
READERS = {
    "recovery key": (
        f"# public key: {IDENTITY.recipient}\n{IDENTITY.format()}\n",
        lambda file: read_recovery_key(file).seed,
    ),
    "private key": (ADA.dump().decode(), lambda file: load_key(file).public_key),
    "public key": (f"{ADA.openssh_public_key}\n", lambda file: build_change_to_add_operator("Ada", file, ["govern"])),
    "signature": (armor(ADA.sign(SSHSIG_NAMESPACE, b"request")), lambda file: read_signatures([file])),
}
PRIVATE_KEY = ec.derive_private_key(7, ec.SECP256R1())
SIGNATURE = PRIVATE_KEY.sign(b"app", ec.ECDSA(hashes.SHA256()))
export_public_key = partial(
    PRIVATE_KEY.public_key().public_bytes, format=serialization.PublicFormat.SubjectPublicKeyInfo
)
PUBLIC_PEM, PUBLIC_DER = export_public_key(serialization.Encoding.PEM), export_public_key(serialization.Encoding.DER)


@pytest.fixture
def save(tmp_path):
    def write(content, name="saved"):
        (tmp_path / name).write_bytes(content)
        return tmp_path / name

    return write


def verify(save, public_key, signature, message=b"app"):
    options = SignatureOptions(key=str(save(public_key, "pub")), is_offline=True)
    return verify_file(ConnectionOptions(), str(save(message)), str(save(signature, "sig")), options).status


def count_trusted(file):
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    load_ca_bundle(context, file)
    return context.cert_store_stats()["x509"]


@pytest.mark.parametrize("layout", LAYOUTS)
@pytest.mark.parametrize("kind", READERS)
def test_the_layout_does_not_change_what_is_read(save, kind, layout):
    text, read = READERS[kind]
    assert read(save(LAYOUTS[layout](text))) == read(save(text.encode()))


@pytest.mark.parametrize("reformat", LAYOUTS.values(), ids=LAYOUTS)
def test_tls_files_work_in_every_layout(tmp_path, reformat):
    certificate, key = create_localhost_certificate(tmp_path)
    for file in (certificate, key):
        file.write_bytes(reformat(file.read_text()))
    assert ReloadableCertificate(str(certificate), str(key)).collect_samples()
    assert "localhost" in read_certificate_names(certificate)
    assert count_trusted(certificate) == 1


def test_a_self_signed_certificate_that_aws_clients_cannot_read_gets_a_warning(tmp_path, capfd):
    certificate, key = create_localhost_certificate(tmp_path)
    check_certificate_files(certificate, key, Path("/"))
    assert not capfd.readouterr().err
    certificate.write_bytes(ssl.PEM_cert_to_DER_cert(certificate.read_text()))
    check_certificate_files(certificate, key, Path("/"))
    assert "AWS_CA_BUNDLE" in capfd.readouterr().err


@pytest.mark.parametrize("comment", [b"#", b"# ", b"#\t ", b"# retired: "])
def test_a_certificate_that_is_commented_out_is_not_trusted(tmp_path, save, comment):
    first, second = (create_localhost_certificate(tmp_path)[0].read_bytes() for _ in range(2))
    assert count_trusted(save(b64encode(first + second))) == 2
    assert count_trusted(save(first + comment + second)) == 1


def test_a_chain_that_is_cut_off_is_not_shortened(tmp_path, save):
    pem = create_localhost_certificate(tmp_path)[0].read_bytes()
    with pytest.raises(ssl.SSLError):
        count_trusted(save(pem + pem[:200]))


@pytest.mark.parametrize("reformat", LAYOUTS.values(), ids=LAYOUTS)
def test_a_signature_in_base64_verifies_in_every_layout(save, reformat):
    assert verify(save, reformat(PUBLIC_PEM.decode()), reformat(b64encode(SIGNATURE).decode() + "\n")) == 0


@pytest.mark.parametrize("encode", [bytes, b64encode, lambda value: value.hex().encode()])
def test_each_encoding_verifies_only_the_exact_payload(save, encode):
    assert verify(save, encode(PUBLIC_DER), encode(SIGNATURE)) == 0
    with pytest.raises(OperatorError, match="is not valid"):
        verify(save, encode(PUBLIC_DER), encode(SIGNATURE), b"app\n")


@pytest.mark.parametrize(
    "content", [b"", b"Not Found", b"<html>404</html>", b'{"Signature": "%b"}' % b64encode(SIGNATURE)]
)
def test_other_text_is_not_reported_as_a_wrong_signature(save, content):
    with pytest.raises(OperatorError, match="nothing was verified"):
        verify(save, PUBLIC_PEM, content)


def test_a_recovery_key_is_never_guessed(save):
    both = f"{OTHER_IDENTITY.format()}\n{IDENTITY.format()}".encode()
    assert read_recovery_key(save(b"# " + both)).seed == IDENTITY.seed
    with pytest.raises(OperatorError, match="2 recovery keys"):
        read_recovery_key(save(both))
    with pytest.raises(OperatorError, match="damaged"):
        read_recovery_key(save(b"# " + both[:-1]))


@pytest.mark.parametrize("read", [read_recovery_key, load_key, read_file])
def test_a_huge_file_is_refused(save, read):
    with pytest.raises(OperatorError, match="larger than 4 MiB"):
        read(save(bytes(MAX_FILE_BYTES + 1)))


def test_the_shortest_public_key_is_read(save):
    key = ed25519.Ed25519PrivateKey.from_private_bytes(bytes(32))
    pem = key.public_key().public_bytes(serialization.Encoding.PEM, serialization.PublicFormat.SubjectPublicKeyInfo)
    assert verify(save, pem, b64encode(key.sign(b"app"))) == 0
