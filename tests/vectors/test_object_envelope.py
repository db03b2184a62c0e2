"""The vectors of the envelope that contains an object's headers."""

import json

import pytest

from keystead import errors
from keystead.core.objects.data_keys import decode_envelope
from keystead.services.storage.encryption.streams import verify_metadata_headers
from tools.generate_vectors import VECTORS


def open_envelope(vector):
    envelope = decode_envelope(vector["envelope"])
    if envelope.seal:
        verify_metadata_headers(envelope.headers, envelope.seal, bytes.fromhex(vector["data_key"]))
    return envelope


@pytest.mark.parametrize(
    "vector", json.loads((VECTORS / "object-envelope.json").read_text()), ids=lambda vector: vector["name"]
)
def test_an_envelope_has_its_outcome(vector):
    if vector["outcome"] == "ok":
        envelope = open_envelope(vector)
        assert envelope.headers == vector["headers"]
        assert envelope.encode() == vector["envelope"]
    else:
        with pytest.raises(getattr(errors, vector["outcome"])):
            open_envelope(vector)
