"""Reading the certificates that KMIP clients bring."""

import ssl

import pytest

from keystead.errors import FormatError
from keystead.primitives.client_certificates import create_client_certificate, read_client_certificate
from keystead.primitives.public_keys import EC_PUBLIC_KEY_OID


def test_a_key_that_tls_cannot_use_is_rejected_before_it_is_parsed():
    """The parser would report an unreadable certificate."""
    pem, _ = create_client_certificate("client", 1_800_000_000_000, 1)
    unknown_algorithm = EC_PUBLIC_KEY_OID[:-1] + b"\x7f"
    der = ssl.PEM_cert_to_DER_cert(pem.decode()).replace(EC_PUBLIC_KEY_OID, unknown_algorithm)
    with pytest.raises(FormatError, match="RSA, ECDSA or EdDSA"):
        read_client_certificate(der)
