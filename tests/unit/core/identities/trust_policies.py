"""Trust policies for web identities, and the reasons for refusing them."""

import json

from keystead.core.identities.issuers import Issuer
from keystead.core.identities.principals import PrincipalNameIndex
from keystead.core.identities.trust import prepare_trust_policy
from keystead.errors import ServiceError

ACCOUNT, NAME = "123456789012", "login.example.com"
ISSUER = Issuer(
    name=NAME, url=f"https://{NAME}", audiences=("keys",), keys=(), membership_claims=("groups", "realm_access.roles")
)


def make_trust_policy(operator, claim, value, *, audience="keys", **members):
    conditions = {"StringLike": {f"{NAME}:aud": audience}} if audience else {}
    conditions.setdefault(operator, {})[f"{NAME}:{claim}"] = value
    statement = {
        "Effect": "Allow",
        "Principal": {"Federated": ISSUER.format_arn(ACCOUNT)},
        "Action": "sts:AssumeRoleWithWebIdentity",
        "Condition": conditions,
    }
    return json.dumps({"Version": "2012-10-17", "Statement": statement | members})


def find_refusal(policy, issuer=ISSUER):
    try:
        prepare_trust_policy(policy, PrincipalNameIndex(()), issuers=(issuer,))
    except ServiceError as error:
        return error.message
    return ""
