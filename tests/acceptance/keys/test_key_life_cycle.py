"""The life of one key through requests over HTTP."""

import base64
import json

import pytest

from tests.acceptance.service import Service, call_extension_operation
from tests.simulators.fixed_rsa_keys import load_fixed_private_key, load_fixed_public_key

pytestmark = pytest.mark.slow


def test_a_key_is_created_used_suspended_reinstated_and_shredded(service: Service) -> None:
    """With its own policy, and another key in its place at the end."""
    kms = service.create_client()
    key, other = (kms.create_key()["KeyMetadata"]["Arn"] for _ in range(2))
    owner = {"AWS": f"arn:aws:iam::{key.split(':')[4]}:root"}
    everything = {"Effect": "Allow", "Principal": owner, "Action": ["kms:*", "keystead:*"], "Resource": "*"}
    kms.put_key_policy(KeyId=key, Policy=json.dumps({"Version": "2012-10-17", "Statement": everything}))
    sealed = kms.encrypt(KeyId=key, Plaintext=b"the plans")["CiphertextBlob"]

    def own(operation: str, **members: str) -> dict[str, str]:
        return call_extension_operation(service.endpoint, service.environment, operation, {"KeyId": key, **members})

    own("SuspendKey", PublicKey=base64.b64encode(load_fixed_public_key()).decode())
    with pytest.raises(kms.exceptions.DisabledException):
        kms.decrypt(CiphertextBlob=sealed)
    own("ReinstateKey", PrivateKey=base64.b64encode(load_fixed_private_key()).decode())
    assert kms.decrypt(CiphertextBlob=sealed)["Plaintext"] == b"the plans"
    moved = kms.re_encrypt(CiphertextBlob=sealed, DestinationKeyId=other)["CiphertextBlob"]
    assert own("ShredKey")["ShreddingStatus"] == "SHRED_PENDING"
    with pytest.raises(kms.exceptions.NotFoundException):
        kms.describe_key(KeyId=key)
    assert kms.decrypt(CiphertextBlob=moved)["Plaintext"] == b"the plans"
