"""Multi-Region keys that obey their owner alone, on real modules of several domains."""

import asyncio
import json
from base64 import b64encode

import pytest

from keystead.core.protocols.module_session.work import WorkItem
from keystead.identifiers import KeyId
from tests.simulators.modules import ACCOUNT
from tests.simulators.regions import FAR, NEAR, Regions
from tests.simulators.signers import Signer

SECRET = b64encode(b"attack at dawn").decode()
OWNER = Signer()
INTERNAL_ERROR = "KMSInternalException"


def make_signer_policy(signer: Signer) -> str:
    """Return a policy that names the signer, and allows everything without him."""
    allowed = {"Effect": "Allow", "Principal": {"AWS": ACCOUNT}, "Action": "kms:*", "Resource": "*"}
    named = allowed | {"Condition": {"StringEquals": {"keystead:SignedWith": signer.digest.hex()}}}
    return json.dumps({"Version": "2012-10-17", "Statement": [allowed, named]})


def test_replicas_require_the_same_signers() -> None:
    """They are made, changed and made the primary by signed requests, and go on replicating without any."""
    regions = Regions(signer=OWNER)
    policy = make_signer_policy(OWNER)
    key = regions.create_replicated_key(Policy=policy)
    refused = regions.call(NEAR, "ReplicateKey", KeyId=key, ReplicaRegion=FAR)
    assert refused.error == "MalformedPolicyDocumentException"  # the default policy names nobody
    regions.call_successfully(NEAR, "ReplicateKey", KeyId=key, ReplicaRegion=FAR, Policy=policy)
    assert regions.settle()
    sealed = regions.call_successfully(FAR, "Encrypt", KeyId=key, Plaintext=SECRET)["CiphertextBlob"]
    regions.call_successfully(NEAR, "RotateKeyOnDemand", KeyId=key)
    assert regions.settle()
    regions.call_successfully(NEAR, "UpdatePrimaryRegion", KeyId=key, PrimaryRegion=FAR)
    assert regions.settle()
    assert regions.describe_key(FAR, key)["MultiRegionConfiguration"]["MultiRegionKeyType"] == "PRIMARY"
    assert regions.call_successfully(NEAR, "Decrypt", CiphertextBlob=sealed)["Plaintext"] == SECRET
    regions.signer = None
    for region in (NEAR, FAR):
        assert regions.call(region, "Decrypt", CiphertextBlob=sealed).error == "AccessDeniedException"
        assert regions.call(region, "DisableKey", KeyId=key).error == "AccessDeniedException"


def test_the_region_of_a_replica_demands_the_signature_too(monkeypatch: pytest.MonkeyPatch) -> None:
    """It does not take the word of the primary's region, and remembers the request by what was signed."""
    regions = Regions(signer=OWNER)
    policy = make_signer_policy(OWNER)
    key = regions.create_replicated_key(Policy=policy)
    prover = regions.of[FAR].front_end.prover
    prove = prover.prove
    monkeypatch.setattr(prover, "prove", lambda claims, _signature: prove(claims))
    assert (
        regions.call(NEAR, "ReplicateKey", KeyId=key, ReplicaRegion=FAR, Policy=policy).error == "AccessDeniedException"
    )


def test_a_signature_for_one_region_is_not_valid_for_a_replica_in_another() -> None:
    """Whoever has the authentication service there can say what he likes of the region."""
    regions = Regions(signer=OWNER)
    policy = make_signer_policy(OWNER)
    key = regions.create_replicated_key(Policy=policy)
    regions.call_successfully(NEAR, "ReplicateKey", KeyId=key, ReplicaRegion=FAR, Policy=policy)
    assert regions.settle()
    sealed = regions.call_successfully(NEAR, "Encrypt", KeyId=key, Plaintext=SECRET)["CiphertextBlob"]
    there = regions.of[FAR].front_end
    body = json.dumps({"CiphertextBlob": sealed}).encode()
    record = asyncio.run(regions.of[FAR].repository.get_record(KeyId(key)))
    assert record is not None
    codes = []
    for signed, claimed, elsewhere in ((FAR, FAR, ""), (NEAR, FAR, ""), (NEAR, NEAR, ""), (NEAR, NEAR, FAR)):
        claims = there.make_claims("Decrypt", body, region=claimed, other_region=elsewhere)
        signature = OWNER.sign("Decrypt", claims.body, claims.issued, signed)
        (outcome,) = there.submit(WorkItem(there.prover.prove(claims, signature), body, (record,)))
        codes.append(outcome.code)
    assert codes == ["", INTERNAL_ERROR, INTERNAL_ERROR, INTERNAL_ERROR]
