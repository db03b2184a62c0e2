"""Formats that other programs produce: OpenSSH keys and signatures, and attestation documents."""

import json
from pathlib import Path

import cbor2

from keystead.core.protocols import attestation
from keystead.errors import FormatError, SignatureError
from keystead.primitives import openssh
from keystead.primitives.openssh import OperatorKey, OperatorPublic
from tests.simulators.simulated_host import SeededRandomness

_NAMESPACE = "an example"
_KEY = OperatorKey.generate(SeededRandomness(1, "operator"), "ada")
_FIDO = OperatorPublic(kind=openssh.FIDO_KEY, ed25519=_KEY.ed25519, application="ssh:")
_SIGNATURE = _KEY.sign(_NAMESPACE, b"a message")
_TOUCHED = openssh.string(openssh.FIDO_KEY.encode()) + openssh.string(bytes(64)) + b"\1\0\0\0\1"
OPENSSH_SEEDS = (
    _KEY.public_line.encode(),
    _FIDO.line("a comment").encode(),
    openssh.armor(_SIGNATURE).encode(),
    _KEY.dump(),
    _SIGNATURE,
    openssh.sshsig(_FIDO, _NAMESPACE, _TOUCHED),
)


def check_openssh(data):
    """Check that signatures are not malleable, and that public keys survive a round trip."""
    text = data.decode("latin-1")
    public = _accepted(OperatorPublic.from_line, text)
    assert public is None or OperatorPublic.from_line(public.line()) == public
    signature = _accepted(openssh.dearmor, text)
    assert signature is None or openssh.dearmor(openssh.armor(signature)) == signature
    _accepted(OperatorKey.load, data)
    _accepted(lambda signed: openssh.is_over_sha512(_NAMESPACE, signed), data)
    if _accepted(lambda signed: openssh.signer_of(_NAMESPACE, signed), data) == _KEY.public:
        try:
            openssh.verify_sshsig(_KEY.public, _NAMESPACE, b"a message", data)
        except SignatureError:
            return
        assert data == _SIGNATURE


def _accepted(read, data):
    """Return the parsed value, or None if it was rejected."""
    try:
        return read(data)
    except FormatError:
        return None


def _attestation_documents():
    """Yield the test vectors' document with each vector's edits applied."""
    vectors = json.loads((Path(__file__).parents[2] / "spec/vectors/attested-recipients.json").read_text())
    for vector in vectors["vectors"]:
        document = bytes.fromhex(vectors["document"])
        for place, taken, put in vector["edits"]:
            document = document[:place] + bytes.fromhex(put) + document[place + taken :]
        yield document


ATTESTATION_SEEDS = tuple(_attestation_documents())


def check_attestation(data):
    """Check that an independent CBOR parser reads the same values from a document."""
    document = _accepted(attestation.decode, data)
    if document is not None:
        protected, _, payload, signature = cbor2.loads(data)
        content = cbor2.loads(payload)
        assert cbor2.loads(document.signed) == ["Signature1", protected, b"", payload]
        assert document.signature == signature
        assert document.public_key == content["public_key"]
        assert [document.certificate, *document.bundle] == [content["certificate"], *content["cabundle"]]
        assert document.enclave == (content.get("pcrs") or {})
        assert document.tpm == (content.get("nitrotpm_pcrs") or {})
