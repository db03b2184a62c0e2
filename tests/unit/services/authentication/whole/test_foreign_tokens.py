"""Validly signed tokens that must assume no role: of other applications, of strangers, or with withheld claims."""

import json
from base64 import urlsafe_b64encode
from typing import Any

import pytest
from botocore.exceptions import ClientError
from cryptography.hazmat.primitives.asymmetric.rsa import RSAPublicNumbers
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat
from msgspec.structs import replace

from keystead.core.identities import web_tokens
from keystead.core.identities.issuers import parse_key_set
from keystead.core.policy.budget import PolicyEvaluationBudget
from keystead.core.policy.operators import compile_comparison
from keystead.errors import FormatError, SignatureError
from keystead.primitives.web_keys import verify_web_signature
from tests.simulators.web_tokens import make_key_set
from tests.unit.core.identities.trust_policies import ISSUER, NAME, find_refusal, make_trust_policy
from tests.unit.services.authentication import web_identities as github
from tests.unit.services.authentication.web_identities import GITHUB, SUBJECT, World, make_github_token

BUILDKITE = "agent.buildkite.com"


@pytest.fixture
def world() -> World:
    return World()


def is_admitted(world: World, **claims: Any) -> bool:
    try:
        world.assume_role(make_github_token(**claims))
    except ClientError:
        return False
    return True


def set_trust(world: World, *statements: dict[str, Any]) -> None:
    """Replace the role's trust policy. Each statement changes the one that admits the repository."""
    written = [json.loads(github.make_trust_policy(**members))["Statement"] for members in statements]
    document = json.dumps({"Version": "2012-10-17", "Statement": written})
    world.iam.update_assume_role_policy(RoleName="deploy", PolicyDocument=document)


@pytest.mark.parametrize(
    "claims",
    [
        {"typ": "Bearer", "azp": "wiki"},
        {"typ": "DPoP"},
        {"aud": ["wiki", "keystead"], "azp": "wiki"},
        {"aud": ["keystead", "project"], "client_id": "wiki"},
        {"azp": "wiki", "scp": "read"},
    ],
)
def test_tokens_of_other_applications_need_the_operators_consent(world: World, claims: dict[str, Any]) -> None:
    code, message = world.expect_error(make_github_token(**claims))
    assert (code, "--accept-access-tokens" in message) == ("InvalidIdentityToken", True)
    world.set_issuers((replace(world.issuer, accepts_access_tokens=True),))
    assert is_admitted(world, **claims)


@pytest.mark.parametrize("kind", ["Logout", "Refresh", "Offline"])
def test_the_typ_claim_can_mark_a_token_that_is_never_accepted(world: World, kind: str) -> None:
    world.set_issuers((replace(world.issuer, accepts_access_tokens=True),))
    assert "typ claim" in world.expect_error(make_github_token(typ=kind))[1]


@pytest.mark.parametrize(
    "claims",
    [
        {"typ": "ID", "azp": "keystead", "aud": ["keystead", "wiki"]},
        {"azp": "android-client"},
        {"azp": SUBJECT, "aud": ["keystead", "other"]},
    ],
)
def test_tokens_that_were_requested_for_keystead_are_accepted(world: World, claims: dict[str, Any]) -> None:
    assert is_admitted(world, **claims)


def test_a_registered_application_does_not_get_the_roles_of_another(world: World) -> None:
    world.set_issuers((replace(world.issuer, audiences=("keystead", "wiki")),))
    assert world.expect_error(make_github_token(aud=["wiki", "keystead"], azp="wiki"))[0] == "AccessDenied"


@pytest.mark.parametrize("marker", [{"_claim_names": {"groups": "src1"}}, {"hasgroups": True}, {"jti": "ID.okta"}])
def test_withheld_groups_satisfy_a_deny_and_no_allow(world: World, marker: dict[str, Any]) -> None:
    contractors = {f"{GITHUB}:Groups": "contractors"}
    assert is_admitted(world, **marker)
    set_trust(world, {}, {"Effect": "Deny", "Condition": {"ForAnyValue:StringEquals": contractors}})
    assert is_admitted(world)
    assert not is_admitted(world, **marker)
    assert f"left {GITHUB}:groups out" in world.list_rejections()[-1][2]["reason"]
    allowed = json.loads(github.make_trust_policy())["Statement"]["Condition"]
    set_trust(world, {"Condition": allowed | {"ForAllValues:StringNotEquals": contractors}})
    assert is_admitted(world)
    assert not is_admitted(world, **marker)


def test_the_other_conditions_of_a_deny_still_count_when_a_claim_is_withheld(world: World) -> None:
    condition = {"StringEquals": {f"{GITHUB}:groups": "contractors", f"{GITHUB}:ref": "main"}}
    set_trust(world, {}, {"Effect": "Deny", "Condition": condition})
    assert is_admitted(world, hasgroups=True, ref="test")
    assert not is_admitted(world, hasgroups=True, ref="main")


@pytest.mark.parametrize("actor", [{"sub": "helpdesk"}, {}, [{"sub": "helpdesk"}]])
def test_null_finds_an_object_claim(world: World, actor: object) -> None:
    set_trust(world, {}, {"Effect": "Deny", "Condition": {"Null": {f"{GITHUB}:act": "false"}}})
    assert is_admitted(world)
    assert not is_admitted(world, act=actor)


@pytest.mark.parametrize(
    ("host", "subject", "names_owner"),
    [
        (GITHUB, "environment:production:*", False),
        (GITHUB, "environment:production", False),
        (GITHUB, "environment:repo:acme/*", False),
        (GITHUB, "environment:production:repository_owner:acme*", False),
        (GITHUB, "job_workflow_ref:acme/shared/*", False),
        (GITHUB, "environment:production:repository_owner:acme", True),
        (GITHUB, "repository_owner_id:1234:*", True),
        (GITHUB, "repo:acme@1234/*", True),
        (f"{GITHUB}/acme", "environment:production:*", True),
        (BUILDKITE, "pipeline:deploy:*", False),
        (BUILDKITE, "organization:acme:*", True),
        (BUILDKITE, "11111111-2222-3333-4444-555555555555", True),
        ("gitlab.com", "ref_type:branch:*", False),
        ("gitlab.com", "project_path:acme/*", True),
    ],
)
def test_a_subject_at_a_shared_issuer_must_name_its_owner(host: str, subject: str, *, names_owner: bool) -> None:
    issuer = replace(ISSUER, url=f"https://{host}", membership_claims=())
    refusal = find_refusal(make_trust_policy("StringLike", "sub", subject), issuer)
    assert (refusal == "") if names_owner else ("other organizations can also get" in refusal)


def test_a_tenant_claim_can_name_the_owner() -> None:
    issuer = replace(ISSUER, url=f"https://{GITHUB}", membership_claims=())
    policy = json.loads(make_trust_policy("StringLike", "sub", "environment:production:*"))
    policy["Statement"]["Condition"]["StringEquals"] = {f"{NAME}:repository_owner_id": "1234"}
    assert find_refusal(json.dumps(policy), issuer) == ""
    by_subject = make_trust_policy("StringEquals", "sub", "repo:acme/app")
    assert find_refusal(by_subject, replace(issuer, subject="repository")) == ""
    assert find_refusal(by_subject, replace(issuer, subject="environment"))


def test_a_stored_membership_claim_that_strangers_can_set_proves_nothing() -> None:
    issuer = replace(ISSUER, url=f"https://{BUILDKITE}", membership_claims=("pipeline_slug",))
    assert "organization_id" in find_refusal(make_trust_policy("StringEquals", "pipeline_slug", "deploy"), issuer)


def test_a_stored_statement_without_an_owner_allows_nothing(world: World) -> None:
    world.set_issuers((replace(world.issuer, url="https://private.example"),))
    set_trust(world, {"subject": "environment:production:*"})
    world.set_issuers((world.issuer,))
    assert not is_admitted(world, sub="environment:production:repository_owner:stranger")


def test_the_name_of_a_claim_is_folded_once_for_all_of_its_values(world: World, monkeypatch) -> None:
    folded: list[str] = []
    monkeypatch.setattr(web_tokens, "fold_case", lambda text: folded.append(text) or text.casefold())
    members = {str(number): [0] * 10 for number in range(100)}
    assert is_admitted(world, **{"a" * 500: members})
    assert sum(map(len, folded)) < 2_000


def test_ignoring_the_case_of_other_scripts_is_charged() -> None:
    budget = PolicyEvaluationBudget()
    compile_comparison("StringEqualsIgnoreCase", ["a"], variables=False)("ß" * 7_000, {}, budget)
    assert budget.spent == 7_000


def test_a_key_with_a_long_exponent_is_neither_registered_nor_used() -> None:
    exponent = 2**40 + 1
    (key,) = make_key_set()["keys"]
    with pytest.raises(FormatError, match="exponent"):
        parse_key_set(json.dumps({"keys": [key | {"e": urlsafe_b64encode(exponent.to_bytes(6)).decode()}]}).encode())
    public = RSAPublicNumbers(exponent, 2**2047 + 1).public_key()
    stored = public.public_bytes(Encoding.DER, PublicFormat.SubjectPublicKeyInfo)
    with pytest.raises(SignatureError, match="exponent"):
        verify_web_signature("RS256", stored, b"", bytes(256))


def test_only_a_few_keys_are_tried_for_one_token(world: World) -> None:
    (right,) = world.issuer.keys
    wrong = replace(parse_key_set(json.dumps(make_key_set(2)).encode())[0], id=right.id)
    world.set_issuers((replace(world.issuer, keys=(*[wrong] * 16, right)),))
    assert "its own kid" in world.expect_error()[1]
    world.set_issuers((replace(world.issuer, keys=(*[replace(wrong, id="")] * 16, right)),))
    assert is_admitted(world)
