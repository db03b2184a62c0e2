"""A partial revocation ends with status 0 only if the access that it names is shown to have ended."""

import pytest
from msgspec.structs import replace

from keystead.client.access.effects import Surroundings
from keystead.client.access.job_results import Revocation, describe_revocation
from keystead.client.access.named_access import NamedAccess, NamedAccessCheck
from keystead.client.access.store import UNREAD_ACCOUNTS, UNREAD_ROLES, Outcome
from keystead.core.access.callers import CallerDirectory
from keystead.core.identities.access_jobs import ALL_KEYS, Scope, build_naming_statement, is_prefix, replace_access
from keystead.core.identities.principals import AccessKey
from keystead.core.identities.store import IdentityStore
from keystead.core.policy.grants import Grant
from keystead.host.exit_status import ExitStatus
from keystead.output.coverage import Coverage
from tests.unit.client.access.examples import ACCOUNT, KEY, ROOT, USER, build_key, build_role, policy, statement

ACME = frozenset({("tenant", "acme")})
NAMES = f"arn:aws:kms:us-east-1:{ACCOUNT}:alias/"
TENANTS, EUROPE, OTHERS = (f"{NAMES}{name}*" for name in ("tenant/", "tenant/eu/", "other/"))
REVOKED = {Scope(TENANTS): ["decrypt"]}
ROLE = build_role("app", USER.unique_id)
NAMING = build_naming_statement(USER.unique_id, "2100-01-01T00:00:00Z")
LASTING = {"Action": "kms:Decrypt", "Condition": {"DateLessThan": NAMING["Condition"]["DateLessThan"]}}


def build_tenant(*statements, names=("tenant/1",), grants=()):
    return replace(build_key(*statements, grants=grants), aliases=tuple(f"alias/{name}" for name in names))


def allow(principal):
    return statement("Allow", "kms:Decrypt", Principal={"AWS": principal})


def allow_names(pattern):
    condition = {"ForAnyValue:StringLike": {"kms:ResourceAliases": pattern}}
    return replace(USER, policies=(policy(statement("Allow", "kms:Decrypt", Condition=condition)),))


def revoke(keys=(TENANTS,), jobs=(), context=frozenset(), *, revoked=REVOKED, **state) -> ExitStatus:
    """The key under test comes second, because the first key of a prefix is always evaluated."""
    kept, key = state.get("kept", {}), state.get("key", build_tenant())
    user = replace_access(state.get("user", USER), kept)
    directory = CallerDirectory(IdentityStore((ROOT, user, state.get("role", ROLE))), 0)
    check = NamedAccessCheck(NamedAccess(keys, jobs, context), user, directory, ["us-east-1"])
    first = replace(build_tenant(names=("tenant/0",)), arn=KEY.replace("1234abcd", "00000000"))
    single = {arn: key for arn in keys if not is_prefix(arn)}
    evidence = check.evaluate(single, list(filter(check.select, (first, key) if check.searched else ())))
    revocation = Revocation(
        keys=keys,
        jobs=jobs,
        context=context,
        outcome=Outcome(user, AccessKey("", b""), "here"),
        after=user,
        revoked=revoked,
        kept=kept,
        coverage=Coverage(""),
    )
    around = Surroundings(directory, state.get("left_out", []), {**evidence.allowed, **single})
    return describe_revocation(revocation, around, {}, (), evidence).status


WAYS_TO_A_TENANT = {
    "a narrower prefix": {"kept": {Scope(EUROPE): ["decrypt"]}},
    "a wider prefix": {"kept": {Scope(f"{NAMES}t*"): ["decrypt"]}},
    "a job on the key": {"kept": {Scope(KEY): ["decrypt"]}, "key": build_tenant(names=("tenant/1", "zebra"))},
    "a second name": {"kept": {Scope(OTHERS): ["decrypt"]}, "key": build_tenant(names=("tenant/1", "other/1"))},
    "the job admin": {"kept": {Scope(ALL_KEYS): ["admin"]}},
    "a policy for one name": {"user": allow_names("alias/tenant/7")},
    "a policy for the end of names": {"user": allow_names("alias/*-eu")},
    "the key policy": {"key": build_tenant(allow(USER.unique_id))},
    "a statement with the Sid of the naming statement": {"key": build_tenant(NAMING | LASTING)},
    "a key policy for everyone": {"key": build_tenant(allow("*"))},
    "a grant": {
        "key": build_tenant(grants=(Grant(id="g", grantee=USER.unique_id, operations=frozenset({"Decrypt"})),))
    },
    "the job of a role": {"role": replace_access(ROLE, {Scope(EUROPE): ["decrypt"]})},
    "a key policy for a role": {"key": build_tenant(allow(ROLE.unique_id))},
    "a key policy for a session": {"key": build_tenant(allow(f"{ROLE.unique_id}:nightly"))},
}


@pytest.mark.parametrize("selectors", [((TENANTS,), ()), ((), ("decrypt",))])
@pytest.mark.parametrize("way", WAYS_TO_A_TENANT)
def test_any_remaining_way_to_a_named_key_gives_6(way, selectors):
    assert revoke(*selectors, **WAYS_TO_A_TENANT[way]) == ExitStatus.WAITING


@pytest.mark.parametrize(
    "state",
    [
        {},
        {"kept": {Scope(OTHERS): ["decrypt", "create"], Scope(ALL_KEYS): ["view"]}},
        {"kept": {Scope(KEY): ["decrypt"]}, "key": build_tenant(names=("payroll",))},
        {"key": build_tenant(allow(USER.unique_id), names=("payroll",))},
        {"left_out": [UNREAD_ACCOUNTS]},
        {"key": build_tenant(NAMING)},
    ],
)
def test_access_to_other_keys_gives_0(state):
    assert revoke(**state) == ExitStatus.DONE


def test_the_key_of_the_storage_service_is_no_remaining_access():
    assert revoke((), ("decrypt",), key=build_tenant(allow("*"), names=("aws/s3",))) == ExitStatus.DONE


def test_what_could_not_be_read_gives_6():
    assert revoke(left_out=[UNREAD_ROLES]) == ExitStatus.WAITING
    hidden = replace(build_tenant(), grants=None)
    assert revoke((KEY,), revoked={Scope(KEY): ["decrypt"]}, key=hidden) == ExitStatus.WAITING


@pytest.mark.parametrize(
    ("job", "kept", "status"),
    [
        ("view", {Scope(ALL_KEYS): ["admin"]}, ExitStatus.WAITING),
        ("view", {Scope(TENANTS): ["sign"]}, ExitStatus.DONE),
        ("create", {Scope(ALL_KEYS): ["admin"]}, ExitStatus.WAITING),
        ("create", {Scope(TENANTS): ["decrypt"]}, ExitStatus.DONE),
        ("admin", {Scope(TENANTS): ["decrypt"], Scope(ALL_KEYS): ["view"]}, ExitStatus.DONE),
    ],
)
def test_a_job_remains_only_in_one_that_includes_it(job, kept, status):
    assert revoke((), (job,), revoked={Scope(ALL_KEYS): [job]}, kept=kept) == status


def test_an_administrator_may_have_named_itself_in_a_key_policy():
    key = build_tenant(allow(USER.unique_id))
    assert revoke((), ("admin",), revoked={Scope(ALL_KEYS): ["admin"]}, key=key) == ExitStatus.WAITING


def test_a_prefix_is_not_revoked_while_keys_can_be_created_in_it():
    assert revoke(kept={Scope(EUROPE): ["create"]}) == ExitStatus.WAITING


@pytest.mark.parametrize(
    ("other", "status"), [(frozenset(), ExitStatus.WAITING), (frozenset({("tenant", "globex")}), ExitStatus.DONE)]
)
def test_a_context_remains_in_a_job_without_one(other, status):
    kept = {Scope(OTHERS, other): ["decrypt"], Scope(TENANTS): ["sign"]}
    assert revoke((), (), ACME, revoked={Scope(TENANTS, ACME): ["decrypt"]}, kept=kept) == status


@pytest.mark.parametrize(
    ("selectors", "status"),
    [
        (((f"{NAMES}tenants/*",),), ExitStatus.WAITING),
        (((), ("sign",)), ExitStatus.WAITING),
        (((), (), frozenset({("tenant", "amce")})), ExitStatus.WAITING),
        (((TENANTS,),), ExitStatus.DONE),
        (((KEY,),), ExitStatus.DONE),
        (((KEY,), ("decrypt",), ACME), ExitStatus.DONE),
    ],
)
def test_a_selector_that_matches_no_job_gives_6_unless_an_existing_key_is_denied(selectors, status):
    assert revoke(*selectors, revoked={}, kept={Scope(OTHERS, ACME): ["decrypt"]}) == status
    assert revoke(*selectors, revoked={}) == ExitStatus.DONE


def test_a_key_that_is_denied_only_for_a_mistyped_context_shows_nothing():
    mistyped, kept = frozenset({("tenant", "amce")}), {Scope(KEY, ACME): ["decrypt"]}
    assert revoke((KEY,), (), mistyped, revoked={}, kept=kept) == ExitStatus.WAITING
