"""What the audit trail says of a change of the register."""

from msgspec.structs import replace

from keystead.core.identities.differences import AUDITED_FIELDS, describe_differences
from keystead.core.identities.managed_policies import ManagedPolicy, PolicyVersion
from keystead.core.identities.principals import Identity, LongTermKey
from keystead.core.identities.store import IdentityStore, TrustedAuthenticationServices

IAM = "arn:aws:iam::111122223333:"
ADA = Identity(f"{IAM}user/ada", "AIDAADA", ("{}",), policy_names=("read",), keys=(LongTermKey("AKIA1", b""),))
POLICY = ManagedPolicy(f"{IAM}policy/sign", "ANPASIGN", (PolicyVersion(1, "{}", 1),), 1, 1)
BEFORE = IdentityStore((ADA,), policies=(POLICY,))
IGNORED_FIELDS = {
    # compared part by part
    *("identities", "issuers", "policies", "keys", "policy_names", "managed", "certificates"),
    # never change, or follow from others
    *("unique_id", "created", "newest", "trail", "history"),
}


def test_every_field_of_the_identity_store_is_audited() -> None:
    """A new member of the register has to be named in the trail."""
    fields = {field for kind in AUDITED_FIELDS for field in kind.__struct_fields__}
    assert fields - IGNORED_FIELDS == {member for names in AUDITED_FIELDS.values() for member in names}


def test_changed_access_keys_and_policies_are_listed_individually() -> None:
    """Access keys by their ids, inline policies by name, managed ones by ARN."""
    keys = (LongTermKey("AKIA1", b"", active=False), LongTermKey("AKIA2", b""))
    after = replace(ADA, policies=('{"a":1}', "{}"), policy_names=("read", "own"), keys=keys, managed=(POLICY.arn,))
    assert describe_differences(BEFORE, replace(BEFORE, identities=(after,))) == {
        ADA.arn: {
            "accessKeys": "AKIA1 deactivated, AKIA2 created",
            "policies": "read changed, own created",
            "managedPolicies": f"{POLICY.arn} created",
        }
    }
    assert describe_differences(BEFORE, replace(BEFORE, identities=())) == {
        ADA.arn: {"change": "deleted", "uniqueId": ADA.unique_id}
    }


def test_other_changes_are_listed_by_field_name() -> None:
    """Former names are there too."""
    after = replace(BEFORE, policies=(replace(POLICY, tags={"team": "red"}),), holders=TrustedAuthenticationServices(2))
    moved = replace(ADA, arn=f"{IAM}user/eve", boundary="{}")
    assert describe_differences(BEFORE, replace(after, identities=(moved,))) == {
        "register": {"change": "holders"},
        moved.arn: {"change": "ARN, permissions boundary", "formerArn": ADA.arn},
        POLICY.arn: {"change": "tags"},
    }
