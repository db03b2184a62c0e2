"""Identity stores for tests of merging."""

import json

from msgspec.structs import replace

from keystead.core.identities.entry_fields import record_change_in_history
from keystead.core.identities.issuers import Issuer, IssuerKey
from keystead.core.identities.managed_policies import ManagedPolicy, PolicyVersion
from keystead.core.identities.principals import ClientCertificate, Identity, LongTermKey
from keystead.core.identities.store import IdentityStore, SealingKey
from keystead.identifiers import OperatorId

IAM = "arn:aws:iam::111122223333:"


def make_policy_json(*effects_and_actions):
    statements = [
        {"Sid": f"S{index}", "Effect": text.split()[0], "Action": text.split()[1], "Resource": "*"}
        for index, text in enumerate(effects_and_actions)
    ]
    return json.dumps({"Version": "2012-10-17", "Statement": statements}, separators=(",", ":"))


BROAD_POLICY = make_policy_json("Allow kms:Encrypt", "Allow kms:Decrypt", "Allow kms:Sign")
NARROWED_POLICY = make_policy_json("Allow kms:Encrypt", "Allow kms:Sign")
POLICY_WITH_DENY = make_policy_json("Allow kms:Encrypt", "Allow kms:Decrypt", "Deny kms:CreateGrant")
ROOT = Identity(f"{IAM}root", "111122223333")
POLICY = ManagedPolicy(f"{IAM}policy/use", "ANPAUSE", (PolicyVersion(1, POLICY_WITH_DENY, 1),), 1, 1)
KEY = LongTermKey("AKIAADA", b"secret")
ADA = Identity(f"{IAM}user/ada", "AIDAADA", (BROAD_POLICY,), policy_names=("use",), keys=(KEY,), managed=(POLICY.arn,))
OLD_CERTIFICATE, NEW_CERTIFICATE = ClientCertificate(b"old", 9), ClientCertificate(b"new", 9)
ADA = replace(ADA, certificates=(OLD_CERTIFICATE,))
ISSUER_KEYS = tuple(IssuerKey(name, "RS256", name.encode()) for name in "123")
ISSUER = Issuer(name="login", url="https://login", audiences=("keys",), keys=ISSUER_KEYS)
SEALING_KEYS = (SealingKey(1, bytes(32)),)
EMPTY_STORE = IdentityStore((), SEALING_KEYS, SEALING_KEYS)
BASE = record_change_in_history(
    EMPTY_STORE,
    replace(EMPTY_STORE, identities=(ROOT, ADA), policies=(POLICY,), issuers=(ISSUER,)),
    OperatorId(bytes(16)),
    1,
)


def change_ada(**fields):
    return {"identities": (ROOT, replace(ADA, **fields))}
