"""The evaluator sees only the principals that an answer concerns, and skipping the others changes no answer."""

import json
import random  # noqa: TID251 - repeatable test data

import pytest

from keystead.core.access import administrators, permissions
from keystead.core.access.administrators import BestCaseJudge
from keystead.core.access.callers import CallerDirectory, NamedPolicy
from keystead.core.access.keys import KeyFacts
from keystead.core.access.permissions import KeyAccessFinder, Permission, judge_actions
from keystead.core.access.roles import RoleChains
from keystead.core.identities.principals import Identity
from keystead.core.identities.store import IdentityStore
from keystead.core.policy.document import PolicyKind
from keystead.core.policy.grants import Grant

ACCOUNT, OTHER_ACCOUNT = "111122223333", "444455556666"
KEY = f"arn:aws:kms:us-east-1:{ACCOUNT}:key/1234abcd-12ab-34cd-56ef-1234567890ab"
ROOT = Identity(f"arn:aws:iam::{ACCOUNT}:root", ACCOUNT)


def build_policy(*statements):
    return json.dumps({"Version": "2012-10-17", "Statement": [{"Effect": "Allow", **entry} for entry in statements]})


def build_identity(kind, number, *statements, account=ACCOUNT, trust=""):
    unique_id = f"{'AIDA' if kind == 'user' else 'AROA'}{number:017}"
    policies = (build_policy(*statements),) if statements else ()
    return Identity(f"arn:aws:iam::{account}:{kind}/team/{kind}{number}", unique_id, policies, trust=trust)


def trust(*principals):
    return build_policy({"Action": "sts:AssumeRole", "Principal": {"AWS": principals}})


def open_directory(identities):
    return CallerDirectory(IdentityStore((ROOT, *identities)), 0)


@pytest.fixture
def evaluations(monkeypatch):
    """Return the requests that reach the evaluator."""
    requests, decide = [], permissions.decide

    def record(request, *policies):
        requests.append(request)
        return decide(request, *policies)

    for module in (administrators, permissions):
        monkeypatch.setattr(module, "decide", record)
    return requests


@pytest.mark.parametrize("trusts_account", [False, True])
def test_finding_who_can_assume_roles_takes_an_evaluation_for_each_result(evaluations, trusts_account):
    users, roles = [], []
    for number in range(10, 40):
        arn = build_identity("role", number).arn
        statements = ({"Action": "sts:AssumeRole", "Resource": arn}, {"Action": "kms:*", "Resource": "*"})
        users.append(build_identity("user", number, *statements))
        roles.append(build_identity("role", number, trust=trust(ACCOUNT if trusts_account else users[-1].unique_id)))
    chains = RoleChains(open_directory([*users, *roles]))
    assert [chains.list_assumers(role.arn) for role in roles] == [[user.arn] for user in users]
    assert len(evaluations) == len(roles)


def test_a_user_whom_every_role_trusts_takes_an_evaluation_for_each_role(evaluations):
    users = [build_identity("user", number) for number in range(30)]
    roles = [build_identity("role", number, trust=trust(users[0].unique_id)) for number in range(30)]
    assert len(RoleChains(open_directory([*users, *roles])).list_roles(users[0].arn)) == len(evaluations) == len(roles)


def test_principals_of_other_keys_are_not_evaluated(evaluations):
    statements = ({"Action": "kms:*", "Resource": KEY[:-1] + "c"}, {"Action": "s3:*", "Resource": "*"})
    finder = KeyAccessFinder(KeyFacts(arn=KEY), open_directory([build_identity("user", 1, *statements)]))
    finder.list_access(finder.identities)
    assert {request.principal.arn for request in evaluations} == {ROOT.arn}


@pytest.mark.parametrize(("key_id", "is_marked"), [(f"mrk-{'a' * 32}", True), ("any", True), (KEY[-36:], False)])
def test_replicating_a_key_can_give_access_to_others(key_id, is_marked):
    user = build_identity("user", 1, {"Action": "kms:ReplicateKey", "Resource": "*"})
    finder = KeyAccessFinder(KeyFacts(arn=KEY[:-36] + key_id), open_directory([user]))
    (access,) = finder.list_access([user])
    assert access.delegates_with == ["kms:ReplicateKey"] * is_marked


def draw_account(draw, action, other_action, resources):
    """Return users and roles of two accounts with random policies, and a function that draws a resource's policy."""
    plain = [
        build_identity(kind, number, account=OTHER_ACCOUNT if number == 3 else ACCOUNT)
        for kind in ("user", "role")
        for number in range(4)
    ]
    names = [ACCOUNT, OTHER_ACCOUNT, *(name for entry in plain for name in (entry.arn, entry.unique_id))]
    names += [f"arn:aws:sts::{ACCOUNT}:assumed-role/role1/night", f"{plain[-2].unique_id}:day"]

    def draw_statement(**more):
        condition = draw.choice([{}, {}, {"Condition": {"StringLike": {"aws:PrincipalArn": "*1"}}}])
        actions = draw.choice([{"Action": action}, {"Action": f"{action[:4]}*"}, {"Action": other_action}])
        return {"Effect": draw.choice(["Allow"] * 7 + ["Deny"]), **actions, **condition, **more}

    def draw_policy(**more):
        """A trust policy has no Resource, and cannot have NotPrincipal."""
        elements = draw.choices(["Principal"] * 9 + ["NotPrincipal"] * bool(more), k=2)
        choices = {"Principal": [*names, ACCOUNT, ACCOUNT, ACCOUNT, "*"], "NotPrincipal": names}
        listed = [draw.choices(choices[element], k=2) for element in elements]
        pairs = zip(elements, listed, strict=True)
        return build_policy(*(draw_statement(**{element: {"AWS": chosen}}, **more) for element, chosen in pairs))

    identities = []
    for entry in plain:
        element = draw.choice(["Resource"] * 4 + ["NotResource"])
        statement = draw_statement(**{element: draw.sample(resources, 2)})
        trusted = draw_policy() if entry.kind == "role" else ""
        identities.append(Identity(entry.arn, entry.unique_id, (build_policy(statement),), trust=trusted))
    return identities, draw_policy


def test_role_chains_are_those_that_evaluating_every_pair_finds():
    resources = [build_identity("role", number).arn for number in range(4)]
    resources += ["*", "arn:aws:iam::*:role/team/role3", f"arn:aws:iam::{ACCOUNT}:role/t?am/*", "arn:aws:iam:::role/x"]
    resources.append("arn:aws:iam::999999999999:role/${aws:SourceIp}")
    for seed in range(40):
        identities, _ = draw_account(random.Random(seed), "sts:AssumeRole", "sts:TagSession", resources)
        directory = open_directory(identities)
        judge, chains = BestCaseJudge(directory), RoleChains(directory)
        pairs = {
            (caller.arn, role.arn)
            for caller in identities
            for role in identities
            if role.trust
            and judge.may_call(caller, "sts:AssumeRole", role.arn, NamedPolicy("", PolicyKind.TRUST, role.trust))
        }
        for _ in identities:
            pairs |= {(first, last) for first, middle in pairs for other, last in pairs if middle == other}
        pairs = {(caller, role) for caller, role in pairs if caller != role}
        assert {(entry.arn, role) for entry in identities for role in chains.list_roles(entry.arn)} == pairs, seed
        assert {(arn, entry.arn) for entry in identities for arn in chains.list_assumers(entry.arn)} == pairs, seed


def test_the_users_of_a_key_are_those_that_evaluating_every_principal_finds():
    resources = [KEY, KEY[:-1] + "c", KEY[:-1] + "d", "*", "arn:aws:kms:*:*:key/12*", KEY[:-1] + "c${aws:SourceIp}"]
    for seed in range(12):
        draw = random.Random(seed)
        identities, draw_policy = draw_account(draw, "kms:Decrypt", "kms:ListKeys", resources)
        grantee = draw.choice([OTHER_ACCOUNT, identities[0].arn, identities[-2].unique_id])
        grants = (Grant(id="g", grantee=grantee, operations=frozenset({"Encrypt"})),)
        key, directory = KeyFacts(arn=KEY, policy=draw_policy(Resource="*"), grants=grants), open_directory(identities)
        found = {access.principal for access in KeyAccessFinder(key, directory).list_access(identities)}
        for entry in identities:
            verdicts = judge_actions(key, directory, entry, {}).values()
            assert (entry.arn in found) == any(isinstance(verdict, Permission) for verdict in verdicts), seed
