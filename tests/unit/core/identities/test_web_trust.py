"""Which statements may admit tokens: membership claims, subject patterns, and warnings about providers."""

import pytest
from msgspec.structs import replace

from keystead.core.identities.issuers import check_issuer
from keystead.core.identities.web_trust import find_provider_problems
from keystead.core.policy.document import PolicyKind, parse_policy
from keystead.errors import UsageError
from tests.unit.core.identities.trust_policies import ACCOUNT, ISSUER, NAME, find_refusal, make_trust_policy

UUID = "{11111111-2222-3333-4444-555555555555}"


@pytest.mark.parametrize(
    "condition",
    [
        ("ForAnyValue:StringEquals", "groups", ["payments", "sales"]),
        ("StringEquals", "Groups", "payments"),
        ("StringLike", "realm_access/roles", "payments"),
    ],
)
def test_an_exact_membership_claim_replaces_the_subject_only_if_it_is_declared(condition):
    assert find_refusal(make_trust_policy(*condition)) == ""
    assert "--membership-claim" in find_refusal(make_trust_policy(*condition), replace(ISSUER, membership_claims=()))
    assert "--membership-claim" in find_refusal(
        make_trust_policy(*condition), replace(ISSUER, name="other.example.com")
    )


@pytest.mark.parametrize(
    "condition",
    [
        ("StringLike", "groups", "pay*"),
        ("StringLike", "groups", ["payments", "?"]),
        ("StringEquals", "groups", "${sts:RoleSessionName}"),
        ("StringEquals", "groups", ""),
        ("StringNotEquals", "groups", "contractors"),
        ("ForAnyValue:StringNotEquals", "groups", "contractors"),
        ("StringEqualsIfExists", "groups", "payments"),
        ("ForAnyValue:StringEqualsIfExists", "groups", "payments"),
        ("ForAllValues:StringEquals", "groups", "payments"),
        ("Null", "groups", "false"),
        ("StringEquals", "department", "payments"),
    ],
)
def test_conditions_that_a_stranger_can_satisfy_do_not_replace_the_subject(condition):
    assert f"require an exact value of {NAME}:groups" in find_refusal(make_trust_policy(*condition))


@pytest.mark.parametrize("audience", ["", "k*"])
def test_a_membership_claim_does_not_replace_the_audience(audience):
    assert "for any audience" in find_refusal(
        make_trust_policy("StringEquals", "groups", "payments", audience=audience)
    )


@pytest.mark.parametrize(
    ("url", "claim", "advice"),
    [
        ("https://token.actions.githubusercontent.com", "environment", "repository_owner_id"),
        ("https://token.actions.githubusercontent.com", "repository_owner", "repository_owner_id"),
        ("https://accounts.google.com", "groups", "hd"),
        ("https://login.microsoftonline.com/1234/v2.0", "roles", "tid"),
        *[(ISSUER.url, claim, "groups") for claim in ("aud", "AZP", "iss", "nonce", "sub", "email", "a b", "")],
    ],
)
def test_claims_that_prove_nothing_cannot_be_declared(url, claim, advice):
    with pytest.raises(UsageError, match=advice):
        check_issuer(replace(ISSUER, url=url, membership_claims=(claim,)))
    check_issuer(replace(ISSUER, url=url, membership_claims=(advice,)))


@pytest.mark.parametrize(
    "pattern",
    [
        f"{UUID}:*",
        f"{UUID}*",
        "spiffe://example.org/ns/shop/sa/*",
        "spiffe://example.org/payments/*",
        "https://ci.example.com/job/shop/*",
        "http://ci.example.com:8080/jenkins/job/shop/job/app-*",
    ],
)
def test_narrow_subject_patterns_are_accepted(pattern):
    assert find_refusal(make_trust_policy("StringLike", "sub", pattern)) == ""


@pytest.mark.parametrize(
    ("pattern", "safe_form"),
    [
        ("{11111111-*", "{REPOSITORY-UUID}:*"),
        *[
            (f"spiffe://example.org{rest}", "spiffe://DOMAIN/ns/NAMESPACE/*")
            for rest in ("*", "/*", "/ns/*", "/ns/shop*", "/ns/*/sa/app")
        ],
        *[
            (f"https://ci.example.com{rest}", "https://HOST/job/NAME/*")
            for rest in ("*", "/*", "/job/*", "/job/shop*", "/*/job/shop/")
        ],
        ("project_path:acme*", "project_path:GROUP/*"),
        ("system:serviceaccount:shop*", "system:serviceaccount:NAMESPACE:*"),
        ("repo:acme*", "repo:ORGANIZATION/*"),
    ],
)
def test_the_refusal_of_a_wide_pattern_shows_a_safe_form(pattern, safe_form):
    message = find_refusal(make_trust_policy("StringLike", "sub", pattern, Sid="Builds"))
    assert all(part in message for part in ("Builds", pattern, safe_form))


@pytest.mark.parametrize(
    ("effect", "provider", "warning"),
    [
        ("Allow", ISSUER.format_arn(ACCOUNT), ""),
        ("Deny", NAME, ""),
        ("Allow", NAME, "matches no token"),
        ("Deny", ISSUER.format_arn("999999999999"), ""),
        ("Allow", ISSUER.format_arn("999999999999"), "matches no token"),
        ("Deny", "login.example.org", "names the provider login.example.org"),
        ("Allow", f"{ISSUER.format_arn(ACCOUNT)}/", f"names the provider {NAME}/"),
    ],
)
def test_a_provider_that_no_token_matches_causes_a_warning(effect, provider, warning):
    policy = make_trust_policy("StringEquals", "sub", "ada", Effect=effect, Principal={"Federated": provider})
    problems = list(find_provider_problems(parse_policy(policy, PolicyKind.TRUST), ACCOUNT, (ISSUER,)))
    assert [warning in problem for problem in problems] == [True] * bool(warning)
