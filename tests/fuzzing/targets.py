"""The parsers of untrusted input, each with its check and seeds (``python -m tests.fuzzing``)."""

from collections.abc import Callable, Iterable
from typing import NamedTuple

from tests.fuzzing import (
    cbor_requests,
    chunked_bodies,
    documents,
    foreign_formats,
    formats,
    http_requests,
    identity_requests,
    identity_store,
    kmip_requests,
    proxy_headers,
    signatures,
)


class Target(NamedTuple):
    """A fuzz target. An input fails if ``check`` raises, or if it takes too much time or memory."""

    check: Callable[[bytes], None]
    seeds: Iterable[bytes]
    inputs: int
    """Thousands of inputs in a soak; about ten million for all targets together."""


TARGETS = {
    "HTTP": Target(http_requests.check, http_requests.SEEDS, 1_500),
    "CBOR requests": Target(cbor_requests.check, cbor_requests.SEEDS, 500),
    "chunked bodies": Target(chunked_bodies.check, chunked_bodies.SEEDS, 300),
    "PROXY headers": Target(proxy_headers.check, proxy_headers.SEEDS, 100),
    "signatures for keys": Target(signatures.check_kms, signatures.KMS_SEEDS, 1_200),
    "signatures for objects": Target(signatures.check_s3, signatures.S3_SEEDS, 1_200),
    "forms": Target(identity_requests.check_form, identity_requests.FORM_SEEDS, 400),
    "keys of identity providers": Target(identity_requests.check_keys, identity_requests.KEY_SEEDS, 200),
    "tokens of identity providers": Target(identity_requests.check_token, identity_requests.TOKEN_SEEDS, 400),
    "fetched keys, to the store": Target(identity_store.check_fetched_keys, identity_store.KEY_SEEDS, 100),
    "signed claims, to the trail": Target(identity_store.check_signed_claims, identity_store.CLAIM_SEEDS, 50),
    "IAM requests, to the store": Target(identity_store.check_request, identity_store.REQUEST_SEEDS, 100),
    "stores of other hosts": Target(identity_store.check_store_of_other_host, identity_store.STORE_SEEDS, 200),
    "KMIP": Target(kmip_requests.check, kmip_requests.SEEDS, 500),
    "XML": Target(documents.check_xml, documents.XML_SEEDS, 800),
    "policies": Target(documents.check_policy, documents.POLICY_SEEDS, 1_000),
    "tokens, records and messages": Target(formats.check, formats.Seeds(), 1_500),
    "OpenSSH": Target(foreign_formats.check_openssh, foreign_formats.OPENSSH_SEEDS, 500),
    "age headers": Target(foreign_formats.check_age_header, foreign_formats.AGE_SEEDS, 100),
    "attestation documents": Target(foreign_formats.check_attestation, foreign_formats.ATTESTATION_SEEDS, 1_000),
}
