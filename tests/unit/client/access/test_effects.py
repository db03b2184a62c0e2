"""``access grant`` and ``revoke`` say what the principal can do afterwards."""

import msgspec
import pytest

from keystead.client.access.effects import Surroundings, fetch_keys
from keystead.client.access.job_results import Revocation, StoredGrant, describe_grant, describe_revocation
from keystead.client.access.named_access import Evidence
from keystead.client.access.store import UNREAD_LIMITS, UNREAD_ROLES, Outcome
from keystead.core.access.callers import CallerDirectory
from keystead.core.access.roles import RoleChains
from keystead.core.identities.access_jobs import Scope, replace_access
from keystead.core.identities.principals import AccessKey
from keystead.core.identities.store import IdentityStore
from keystead.core.policy.grants import Grant
from keystead.errors import NotFoundError
from keystead.output.coverage import Coverage
from tests.unit.client.access.examples import ACCOUNT, KEY, ROOT, USER, build_key, build_role, policy, statement

DECRYPT = {Scope(KEY): ["decrypt"]}
PLACE = "https://keys.example"
replace = msgspec.structs.replace


def surround(key, *identities, root=ROOT, left_out=()):
    return Surroundings(CallerDirectory(IdentityStore((root, *identities)), 0), list(left_out), {KEY: key})


def list_lines(result):
    before, after = (
        [line for remark in remarks for line in (remark.text, *remark.details)]
        for remarks in (result.headlines, result.remarks)
    )
    return [*before, *result.lines, *after]


def grant(key, user=USER, jobs=DECRYPT, **others):
    user = replace_access(user, jobs)
    return list_lines(describe_grant(StoredGrant(user, jobs, PLACE, {}), surround(key, user, **others), ()))


def revoke(key, *roles, user=USER, keys=(KEY,), revoked=DECRYPT, is_remote=False):
    revocation = Revocation(
        keys=keys,
        jobs=() if keys else ("decrypt",),
        context=frozenset(),
        outcome=Outcome(user, AccessKey("", b""), PLACE, has_asked_other_hosts=not is_remote),
        after=user,
        revoked=revoked,
        kept={},
        coverage=Coverage(""),
    )
    around = surround(key, user, *roles, left_out=(UNREAD_ROLES, UNREAD_LIMITS) if is_remote else ())
    return list_lines(describe_revocation(revocation, around, {}, (), Evidence()))


@pytest.mark.parametrize("context", [frozenset(), frozenset({("Tenant", "acme")})])
def test_a_grant_that_works_has_no_remark(context):
    (verdict,) = grant(build_key(), jobs={Scope(KEY, context): ["decrypt"]})
    assert verdict.startswith(f"granted to {USER.arn} at {PLACE}: decrypt ")


def test_a_remote_grant_names_only_the_unread_policies_that_it_knows_of():
    assert len(grant(build_key(), left_out=(UNREAD_ROLES, UNREAD_LIMITS))) == 1
    assert grant(build_key(), left_out=("shared", UNREAD_ROLES, UNREAD_LIMITS))[-1] == "could not read shared"


def test_a_remote_revocation_says_apart_what_was_removed_and_what_was_not_checked():
    removed, limits, *_ = revoke(build_key(), is_remote=True)
    assert removed == f"revoked from {USER.arn} at {PLACE}: decrypt on {KEY}"
    assert limits.startswith(f"other access may remain. Not checked: {UNREAD_ROLES}; whether every host has the change")


ONLY_SIGNING = policy(statement("Allow", "kms:Sign"))
WITHOUT_MFA = {"BoolIfExists": {"aws:MultiFactorAuthPresent": "false"}}


@pytest.mark.parametrize(
    ("key", "others", "outlook", "cause"),
    [
        (
            build_key(statement("Deny", "kms:Decrypt", Principal="*")),
            {},
            "will not",
            "denied by key policy, statement 2",
        ),
        (build_key(), {"user": replace(USER, boundary=ONLY_SIGNING)}, "will not", "no permissions boundary"),
        (build_key(), {"root": replace(ROOT, policies=(ONLY_SIGNING,))}, "will not", "no service control policy"),
        (build_key(state="Disabled"), {}, "will not", "state is Disabled"),
        (build_key(statement("Deny", "kms:*", Principal="*", Condition=WITHOUT_MFA)), {}, "may not", "MultiFactor"),
        (
            build_key(grants=(Grant(id="g", grantee=USER.arn, operations=frozenset({"Decrypt"})),)),
            {"jobs": {Scope(KEY, frozenset({("tenant", "acme")})): ["decrypt"]}},
            "may not",
            "other contexts, by grant g",
        ),
    ],
)
def test_a_grant_begins_with_its_obstacle(key, others, outlook, cause):
    verdict, problem, *_ = grant(key, **others)
    assert f"{outlook} work" in verdict
    assert cause in problem


def test_a_key_that_cannot_be_read_is_unknown():
    def refuse(*_):
        raise NotFoundError("no such account", "")

    key = fetch_keys(refuse, [KEY], ACCOUNT, "us-east-1")[KEY]
    assert "not fully checked" in grant(key)[1]
    assert "other access may remain" in revoke(key)[1]


def test_no_jobs_remain_if_no_role_that_it_can_assume_has_access():
    harmless = build_role("harmless", USER.unique_id)
    needs_permission = build_role("closed", ACCOUNT, statement("Allow", "kms:*"))
    assert revoke(build_key(), harmless, needs_permission)[1:] == ["no jobs remain"]


def test_a_chain_of_roles_into_another_account_is_followed():
    first = build_role("first", USER.unique_id, statement("Allow", "sts:AssumeRole"), Condition=WITHOUT_MFA)
    last = build_role("last", ACCOUNT, statement("Allow", "kms:Decrypt"), account="444455556666")
    key = build_key(statement("Allow", "kms:Decrypt", Principal={"AWS": "444455556666"}))
    lines = revoke(key, first, last)
    assert lines[1] == "warning: it still has access through role/last of account 444455556666"
    assert "no jobs remain" not in lines
    assert RoleChains(surround(key, USER, first, last).directory).list_assumers(last.arn) == [first.arn, USER.arn]


def test_a_role_that_the_user_is_denied_is_no_way_to_the_key():
    user = replace(USER, policies=(policy(statement("Deny", "sts:*")),))
    role = build_role("app", USER.unique_id, statement("Allow", "kms:*"))
    assert revoke(build_key(), role, user=user)[1:] == ["no jobs remain"]


def test_a_key_policy_that_names_the_user_is_in_the_verdict():
    lines = revoke(build_key(statement("Allow", "kms:Decrypt", Principal={"AWS": USER.arn})))
    assert lines[1] == "warning: some access remains"


def test_roles_are_named_if_the_revocation_is_about_all_keys():
    assert "can still assume role/app" in revoke(build_key(), build_role("app", USER.unique_id), keys=())[-1]


def test_an_identity_provider_is_among_those_who_can_assume_a_role():
    provider = {"Federated": f"arn:aws:iam::{ACCOUNT}:oidc-provider/login.example"}
    role = build_role("app", "", Principal=provider, Action="sts:AssumeRoleWithWebIdentity")
    assert RoleChains(surround(build_key(), USER, role).directory).list_assumers(role.arn) == ["login.example"]
