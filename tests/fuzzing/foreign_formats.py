"""Formats that other programs produce: OpenSSH keys and signatures, and attestation documents."""

import json
from pathlib import Path

import cbor2

from keystead.core.protocols import attestation
from keystead.errors import FormatError, SignatureError
from keystead.primitives import age, openssh
from keystead.primitives.openssh import OperatorKey, OperatorPublicKey
from tests.simulators.simulated_host import SeededRandomness

_NAMESPACE = "an example"
_KEY = OperatorKey.generate(SeededRandomness(1, "operator"), "ada")
_FIDO = OperatorPublicKey(kind=openssh.FIDO_KEY_TYPE, ed25519=_KEY.ed25519, application="ssh:")
_SIGNATURE = _KEY.sign(_NAMESPACE, b"a message")
_FIDO_SIGNATURE = (
    openssh.encode_ssh_string(openssh.FIDO_KEY_TYPE.encode()) + openssh.encode_ssh_string(bytes(64)) + b"\1\0\0\0\1"
)
OPENSSH_SEEDS = (
    _KEY.openssh_public_key.encode(),
    _FIDO.to_line("a comment").encode(),
    openssh.armor(_SIGNATURE).encode(),
    _KEY.dump(),
    _SIGNATURE,
    openssh.encode_sshsig(_FIDO, _NAMESPACE, _FIDO_SIGNATURE),
)


def check_openssh(data):
    """Check that signatures are not malleable, and that public keys survive a round trip."""
    text = data.decode("latin-1")
    public = _try_parse(OperatorPublicKey.from_line, text)
    assert public is None or OperatorPublicKey.from_line(public.to_line()) == public
    signature = _try_parse(openssh.dearmor, text)
    assert signature is None or openssh.dearmor(openssh.armor(signature)) == signature
    _try_parse(OperatorKey.load, data)
    if _try_parse(lambda signed: openssh.read_signer_public_key(_NAMESPACE, signed), data) == _KEY.public_key:
        try:
            openssh.verify_sshsig(_KEY.public_key, _NAMESPACE, b"a message", data)
        except SignatureError:
            return
        assert data == _SIGNATURE


def _try_parse(read, data):
    """Return the parsed value, or None if it was rejected."""
    try:
        return read(data)
    except FormatError:
        return None


def _load_attestation_documents():
    """Yield the test vectors' document with each vector's edits applied."""
    vectors = json.loads((Path(__file__).parents[2] / "spec/vectors/attested-recipients.json").read_text())
    for vector in vectors["vectors"]:
        document = bytes.fromhex(vectors["document"])
        for offset, taken, put in vector["edits"]:
            document = document[:offset] + bytes.fromhex(put) + document[offset + taken :]
        yield document


ATTESTATION_SEEDS = tuple(_load_attestation_documents())


def check_attestation(data):
    """Check that an independent CBOR parser reads the same values from a document."""
    document = _try_parse(attestation.parse_attestation_document, data)
    if document is not None:
        protected, _, payload, signature = cbor2.loads(data)
        content = cbor2.loads(payload)
        assert cbor2.loads(document.signed) == ["Signature1", protected, b"", payload]
        assert document.signature == signature
        assert document.public_key == content["public_key"]
        assert [document.certificate, *document.bundle] == [content["certificate"], *content["cabundle"]]
        assert document.enclave == (content.get("pcrs") or {})
        assert document.tpm == (content.get("nitrotpm_pcrs") or {})


AGE_SEEDS = (age.build_header(bytes(16), [age.Stanza(("a", "b"), bytes(48)), age.Stanza(("c",), b"d")]).encode(),)


def check_age_header(data: bytes) -> None:
    """A header has only one encoding."""
    try:
        header = age.parse_header(data)
    except FormatError:
        return
    assert data.startswith(header.encode())
