"""Policy evaluation with key policies, identity policies, boundaries and explicit denies."""

from collections.abc import Callable, Mapping
from typing import Any

import pytest

from keystead.core.policy.condition_keys import ConditionValue
from keystead.core.policy.decision import AccessDenied, Allow, MatchedStatement, RootUserAccess, require_allowed
from keystead.core.policy.document import PolicyKind
from keystead.core.policy.evaluation import ACTIONS_EXEMPT_FROM_KEY_POLICIES, AttachedPolicies, evaluate
from keystead.core.policy.principals import Principal
from keystead.core.policy.request import (
    EvaluationRequest,
    RequestContext,
    get_principal_conditions,
    get_time_conditions,
)
from keystead.errors import ServiceError
from tests.unit.core.policy.world import (
    ACCOUNT,
    ALIAS,
    ALICE,
    ALICE_ARN,
    ALLOW_EVERYTHING,
    BOB,
    FEDERATED,
    FEDERATED_ARN,
    KEY,
    NO_POLICIES,
    OTHER_ALICE,
    OTHER_ALICE_ARN,
    OTHER_ROOT,
    OTHER_ROOT_ARN,
    ROLE_ARN,
    ROOT,
    ROOT_ARN,
    SESSION,
    SESSION_ARN,
    STRANGER,
    Json,
    compile_attached_policy,
    decide,
    key_policy,
    request,
    statement,
)

DELEGATED = statement(Principal={"AWS": ROOT_ARN})
TO_ALICE = statement(Principal={"AWS": ALICE_ARN})
TO_ROLE = statement(Principal={"AWS": ROLE_ARN})
TO_SESSION = statement(Principal={"AWS": SESSION_ARN})
ENCRYPT = compile_attached_policy(statement(Action="kms:Encrypt"))
DECRYPT = compile_attached_policy(statement(Action="kms:Decrypt"))
DENY_ALL = compile_attached_policy(statement("Deny"))


def limit(kind: PolicyKind, *statements: Json) -> tuple[Any, ...]:
    """Return an identity with full access, limited by one policy of this kind."""
    return (ALLOW_EVERYTHING, compile_attached_policy(*statements, kind=kind))


BOUNDED = limit(PolicyKind.BOUNDARY, statement(Action="kms:Decrypt"))
IN_SESSION = limit(PolicyKind.SESSION, statement(Action="kms:Decrypt"))
DECRYPTS, ENCRYPTS = (
    compile_attached_policy(statement(Action=action), kind=PolicyKind.ACCOUNT)
    for action in ("kms:Decrypt", "kms:Encrypt")
)
DENIES = compile_attached_policy(statement(), statement("Deny", Action="kms:Encrypt"), kind=PolicyKind.ACCOUNT)

CASES: dict[str, tuple[list[Json], Principal, AttachedPolicies, str]] = {
    "a key policy that does not name the caller allows nothing": (
        [statement(Principal={"AWS": FEDERATED_ARN})],
        ALICE,
        (ALLOW_EVERYTHING,),
        "KEY",
    ),
    "a key policy that names the user is enough": ([TO_ALICE], ALICE, NO_POLICIES, "allowed"),
    "a key policy that names the session is enough": ([TO_SESSION], SESSION, NO_POLICIES, "allowed"),
    "a key policy that names the role is enough": ([TO_ROLE], SESSION, NO_POLICIES, "allowed"),
    "a key policy that names everyone is enough within the account": ([statement()], ALICE, NO_POLICIES, "allowed"),
    "a key policy that names the account needs an identity policy": ([DELEGATED], ALICE, NO_POLICIES, "IDENTITY"),
    "an identity policy is enough where the account is named": ([DELEGATED], ALICE, (ENCRYPT,), "allowed"),
    "one identity policy of several is enough": ([DELEGATED], ALICE, (DECRYPT, ENCRYPT), "allowed"),
    "an identity policy about another action is not": ([DELEGATED], ALICE, (DECRYPT,), "IDENTITY"),
    "an identity policy about another key is not": (
        [DELEGATED],
        ALICE,
        (compile_attached_policy(statement(Resource=f"{KEY}0")),),
        "IDENTITY",
    ),
    "an identity policy about this key is": (
        [DELEGATED],
        ALICE,
        (compile_attached_policy(statement(Resource=KEY)),),
        "allowed",
    ),
    "an identity policy about all keys but this one is not": (
        [DELEGATED],
        ALICE,
        (compile_attached_policy(statement(NotResource=KEY)),),
        "IDENTITY",
    ),
    "an identity policy about keys of every region is": (
        [DELEGATED],
        ALICE,
        (compile_attached_policy(statement(Resource=f"arn:aws:kms:*:{ACCOUNT}:key/*")),),
        "allowed",
    ),
    "without the account an identity policy has no effect": ([TO_SESSION], ALICE, (ALLOW_EVERYTHING,), "KEY"),
    "the account is named only for the actions of that statement": (
        [statement(Principal={"AWS": ROOT_ARN}, Action="kms:Decrypt")],
        ALICE,
        (ALLOW_EVERYTHING,),
        "KEY",
    ),
    "the root user needs the key policy to name the account": ([TO_ALICE], ROOT, NO_POLICIES, "KEY"),
    "the root user may what the key policy gives to the account": ([DELEGATED], ROOT, NO_POLICIES, "allowed"),
    "the root user is one of everyone": ([statement()], ROOT, NO_POLICIES, "allowed"),
    "a denial reaches the root user": ([DELEGATED, statement("Deny")], ROOT, NO_POLICIES, "explicit"),
    "a denial of another action does not": (
        [DELEGATED, statement("Deny", Action="kms:Decrypt")],
        ROOT,
        NO_POLICIES,
        "allowed",
    ),
    "a denial of all other actions does": (
        [DELEGATED, statement("Deny", NotAction="kms:Decrypt")],
        ROOT,
        NO_POLICIES,
        "explicit",
    ),
    "a denial in the key policy outweighs naming": (
        [statement("Deny"), TO_ALICE],
        ALICE,
        (ALLOW_EVERYTHING,),
        "explicit",
    ),
    "a denial in an identity policy outweighs the key policy": ([TO_ALICE], ALICE, (DENY_ALL,), "explicit"),
    "a denial in an identity policy outweighs other identity policies": (
        [DELEGATED],
        ALICE,
        (ALLOW_EVERYTHING, DENY_ALL),
        "explicit",
    ),
    "a denial in an identity policy counts where the account is not named": ([], ALICE, (DENY_ALL,), "explicit"),
    "a denial with a condition that fails denies nothing": (
        [TO_ALICE, statement("Deny", Condition={"Bool": {"aws:SecureTransport": "false"}})],
        ALICE,
        NO_POLICIES,
        "allowed",
    ),
    "another account needs its own identity policy": (
        [statement(Principal={"AWS": OTHER_ROOT_ARN})],
        OTHER_ALICE,
        NO_POLICIES,
        "IDENTITY",
    ),
    "another account's user may with both": (
        [statement(Principal={"AWS": OTHER_ROOT_ARN})],
        OTHER_ALICE,
        (ENCRYPT,),
        "allowed",
    ),
    "a named user of another account needs both policies": (
        [statement(Principal={"AWS": OTHER_ALICE_ARN})],
        OTHER_ALICE,
        NO_POLICIES,
        "IDENTITY",
    ),
    "a named user of another account is allowed by both policies": (
        [statement(Principal={"AWS": OTHER_ALICE_ARN})],
        OTHER_ALICE,
        (ALLOW_EVERYTHING,),
        "allowed",
    ),
    "another account's identity policy alone is nothing": ([DELEGATED], OTHER_ALICE, (ALLOW_EVERYTHING,), "KEY"),
    "everyone in another account needs an identity policy": ([statement()], STRANGER, NO_POLICIES, "IDENTITY"),
    "everyone in another account may with it": ([statement()], STRANGER, (ALLOW_EVERYTHING,), "allowed"),
    "another account's root user may what the key policy gives to that account": (
        [statement(Principal={"AWS": OTHER_ROOT_ARN})],
        OTHER_ROOT,
        NO_POLICIES,
        "allowed",
    ),
    "another account's root user may nothing else": ([DELEGATED], OTHER_ROOT, NO_POLICIES, "KEY"),
    "another account's denial of its own user counts": (
        [statement(Principal={"AWS": OTHER_ALICE_ARN})],
        OTHER_ALICE,
        (ALLOW_EVERYTHING, DENY_ALL),
        "explicit",
    ),
    "a boundary limits identity policies": ([DELEGATED], ALICE, BOUNDED, "BOUNDARY"),
    "a boundary gives nothing": (
        [DELEGATED],
        ALICE,
        (compile_attached_policy(statement(), kind=PolicyKind.BOUNDARY),),
        "IDENTITY",
    ),
    "a boundary does not limit a user that the key policy names": ([TO_ALICE], ALICE, BOUNDED, "allowed"),
    "a boundary limits a role that the key policy names": ([TO_ROLE], SESSION, BOUNDED, "BOUNDARY"),
    "a boundary does not limit a session that the key policy names": ([TO_SESSION], SESSION, BOUNDED, "allowed"),
    "a boundary limits everyone": ([statement()], ALICE, BOUNDED, "BOUNDARY"),
    "a boundary that allows lets through": (
        [TO_ROLE],
        SESSION,
        limit(PolicyKind.BOUNDARY, statement(Action="kms:Enc*")),
        "allowed",
    ),
    "a deny in a boundary applies to a user that the key policy names": (
        [TO_ALICE],
        ALICE,
        limit(PolicyKind.BOUNDARY, statement("Deny")),
        "explicit",
    ),
    "a session policy limits the role": ([TO_ROLE], SESSION, IN_SESSION, "SESSION"),
    "a session policy limits identity policies": ([DELEGATED], FEDERATED, IN_SESSION, "SESSION"),
    "a session policy does not limit a session that the key policy names": (
        [TO_SESSION],
        SESSION,
        IN_SESSION,
        "allowed",
    ),
    "one session policy of several is enough": (
        [TO_ROLE],
        SESSION,
        (
            *IN_SESSION,
            compile_attached_policy(statement(Action="kms:Encrypt"), kind=PolicyKind.SESSION),
        ),
        "allowed",
    ),
    "across accounts limits apply to a user that the key policy names": (
        [statement(Principal={"AWS": OTHER_ALICE_ARN})],
        OTHER_ALICE,
        BOUNDED,
        "BOUNDARY",
    ),
    "an account's policy limits its root user": ([DELEGATED], ROOT, (DECRYPTS,), "ACCOUNT"),
    "an account's policy limits identity policies": ([DELEGATED], ALICE, (ALLOW_EVERYTHING, DECRYPTS), "ACCOUNT"),
    "a service control policy limits a user that the key policy names": ([TO_ALICE], ALICE, (DECRYPTS,), "ACCOUNT"),
    "an account's policy limits a session that the key policy names": ([TO_SESSION], SESSION, (DECRYPTS,), "ACCOUNT"),
    "an account's policy limits everyone": ([statement()], FEDERATED, (DECRYPTS,), "ACCOUNT"),
    "an account's policy limits its root user on keys of others": (
        [statement(Principal={"AWS": OTHER_ROOT_ARN})],
        OTHER_ROOT,
        (DECRYPTS,),
        "ACCOUNT",
    ),
    "an account's policy gives nothing": ([DELEGATED], ALICE, (ENCRYPTS,), "IDENTITY"),
    "an account's policy gives nothing on a key that names somebody else": ([TO_ALICE], ROOT, (ENCRYPTS,), "KEY"),
    "an account's policy that allows lets through": ([DELEGATED], ROOT, (ENCRYPTS,), "allowed"),
    "one of several policies of an account is enough": ([DELEGATED], ROOT, (DECRYPTS, ENCRYPTS), "allowed"),
    "a denial in an account's policy reaches its root user": ([DELEGATED], ROOT, (DENIES,), "explicit"),
    "a denial in an account's policy outweighs its other policies": (
        [TO_ALICE],
        ALICE,
        (ALLOW_EVERYTHING, ENCRYPTS, DENIES),
        "explicit",
    ),
}


@pytest.mark.parametrize(("statements", "caller", "identity", "expected"), CASES.values(), ids=CASES.keys())
def test_decisions(statements: list[Json], caller: Principal, identity: AttachedPolicies, expected: str) -> None:
    """The decision on Encrypt with these policies."""
    policy = key_policy(*statements) if statements else key_policy(TO_SESSION)
    assert decide(policy, request(caller), identity) == expected


ACTIONS: dict[str, tuple[Any, str, bool]] = {
    "the action itself": ("kms:Encrypt", "kms:Encrypt", True),
    "an action in another case": ("KMS:ENCRYPT", "kms:Encrypt", True),
    "one of several actions": (["kms:Sign", "kms:Encrypt"], "kms:Encrypt", True),
    "all actions": ("*", "kms:Encrypt", True),
    "all actions of the service": ("kms:*", "kms:Encrypt", True),
    "all actions of all services": ("*:*", "kms:Encrypt", True),
    "the beginning of actions": ("kms:GenerateDataKey*", "kms:GenerateDataKeyPairWithoutPlaintext", True),
    "the beginning of actions in another case": ("kms:generatedatakey*", "kms:GenerateDataKey", True),
    "both halves of ReEncrypt": ("kms:ReEncrypt*", "kms:ReEncryptTo", True),
    "one character of an action": ("kms:?ign", "kms:Sign", True),
    "another action": ("kms:Decrypt", "kms:Encrypt", False),
    "an action of which it is the beginning": ("kms:GenerateDataKey", "kms:GenerateDataKeyPair", False),
    "an action of another service": ("s3:Encrypt", "kms:Encrypt", False),
}


@pytest.mark.parametrize(("written", "asked", "speaks"), ACTIONS.values(), ids=ACTIONS.keys())
def test_actions(written: Any, asked: str, *, speaks: bool) -> None:
    """Action matches the listed actions, NotAction all others."""
    positive, negative = key_policy(statement(Action=written)), key_policy(statement(NotAction=written))
    assert decide(positive, request(action=asked)) == ("allowed" if speaks else "KEY")
    assert decide(negative, request(action=asked)) == ("KEY" if speaks else "allowed")


@pytest.mark.parametrize("action", sorted(ACTIONS_EXEMPT_FROM_KEY_POLICIES))
def test_key_policies_do_not_apply_to_actions_on_no_key(action: str) -> None:
    """Identity policies allow and deny them."""
    asked = request(ALICE, action, "*")
    for policy in (None, key_policy(statement()), key_policy(statement("Deny"))):
        assert decide(policy, asked, (ALLOW_EVERYTHING,)) == "allowed"
        assert decide(policy, asked, NO_POLICIES) == "IDENTITY"
        assert decide(policy, asked, (ALLOW_EVERYTHING, DENY_ALL)) == "explicit"
        assert decide(policy, asked, BOUNDED) == "BOUNDARY"
        assert decide(policy, asked, (ALLOW_EVERYTHING, DECRYPTS)) == "ACCOUNT"
    assert decide(None, request(ROOT, action, "*"), NO_POLICIES) == "allowed"


def test_identity_policies_decide_without_a_key_policy() -> None:
    """For aliases, for new keys, and without a resource."""
    on_aliases = compile_attached_policy(statement(Resource=f"arn:aws:kms:*:{ACCOUNT}:alias/*"))
    assert decide(None, request(ALICE, "kms:CreateAlias", ALIAS), (on_aliases,)) == "allowed"
    assert decide(None, request(ALICE, "kms:CreateAlias", ALIAS), NO_POLICIES) == "IDENTITY"
    assert decide(None, request(ALICE, "kms:CreateAlias", f"{ALIAS}:key/two"), (on_aliases,)) == "allowed"
    every_key = f"arn:aws:kms:eu-central-1:{ACCOUNT}:key/*"
    tagging = request(ALICE, "kms:TagResource", every_key)
    assert decide(None, tagging, (on_aliases,)) == "IDENTITY"
    assert decide(None, tagging, (compile_attached_policy(statement(Resource=KEY)),)) == "IDENTITY"
    assert decide(None, tagging, (compile_attached_policy(statement(Resource=every_key)),)) == "allowed"
    assert (
        decide(None, tagging, (ALLOW_EVERYTHING, compile_attached_policy(statement("Deny", Resource=every_key))))
        == "explicit"
    )
    assert decide(None, tagging, (ALLOW_EVERYTHING,)) == "allowed"


def test_a_request_on_a_key_without_its_policy_is_denied() -> None:
    """A caller of ``evaluate`` that forgets the key policy cannot allow anything."""
    assert decide(None, request(ROOT), NO_POLICIES) == "KEY"
    assert decide(None, request(ALICE), (ALLOW_EVERYTHING,)) == "KEY"
    assert decide(None, request(ROOT, "kms:CreateKey"), NO_POLICIES) == "KEY"


RESOURCES: dict[str, tuple[Any, bool]] = {
    "the star is this key": ("*", True),
    "the key's own ARN is this key": (KEY, True),
    "a pattern of keys": (f"arn:aws:kms:*:{ACCOUNT}:key/*", True),
    "one of several": ([ALIAS, KEY], True),
    "another key": (KEY[:-1] + "c", False),
    "an alias of the key": (ALIAS, False),
    "another region": (f"arn:aws:kms:eu-west-1:{ACCOUNT}:key/*", False),
    "a pattern that would reach over a colon": ("arn:aws:kms:*:key:*:*", False),
    "an ARN in another case": (KEY.upper().replace("ARN:AWS:KMS", "arn:aws:kms"), False),
}


@pytest.mark.parametrize(("written", "covers"), RESOURCES.values(), ids=RESOURCES.keys())
def test_resources(written: Any, *, covers: bool) -> None:
    """Resource matches the listed resources, NotResource all others."""
    assert decide(key_policy(statement(Resource=written)), request()) == ("allowed" if covers else "KEY")
    assert decide(key_policy(statement(NotResource=written)), request()) == ("KEY" if covers else "allowed")


def test_permissions_can_be_limited_in_time() -> None:
    """The statement matches within the interval only."""
    hours = {
        "DateGreaterThanEquals": {"aws:CurrentTime": "2026-03-01T08:00:00Z"},
        "DateLessThan": {"aws:CurrentTime": "2026-03-01T18:00:00Z"},
    }
    policy = key_policy(statement(Condition=hours))
    eight, eighteen = 1_772_352_000_000, 1_772_388_000_000
    expected = {eight - 1: "KEY", eight: "allowed", eighteen - 1: "allowed", eighteen: "KEY"}
    assert {now: decide(policy, request(context=get_time_conditions(now))) for now in expected} == expected


def test_permissions_can_be_limited_to_an_encryption_context() -> None:
    """Such as that of one tenant."""
    policy = key_policy(statement(Condition={"StringEquals": {"kms:EncryptionContext:Tenant": "7"}}))
    assert decide(policy, request(context={"kms:encryptioncontext:tenant": "7"})) == "allowed"
    assert decide(policy, request(context={"kms:encryptioncontext:tenant": "8"})) == "KEY"
    assert decide(policy, request()) == "KEY"


def test_principals_have_condition_keys() -> None:
    """They derive from the ARN: the role's ARN for a session, the name for a user."""
    assert get_principal_conditions(ALICE) == {
        "aws:principalarn": ALICE_ARN,
        "aws:principalaccount": ACCOUNT,
        "aws:principaltype": "User",
        "aws:principalisawsservice": "false",
        "aws:viaawsservice": "false",
        "aws:username": "alice",
        "kms:calleraccount": ACCOUNT,
    }
    session = get_principal_conditions(SESSION)
    assert (session["aws:principalarn"], session["aws:principaltype"]) == (ROLE_ARN, "AssumedRole")
    assert "aws:username" not in session
    root = get_principal_conditions(ROOT)
    assert (root["aws:principaltype"], root["aws:userid"]) == ("Account", ROOT.account)
    assert get_principal_conditions(FEDERATED)["aws:principaltype"] == "FederatedUser"


def test_the_time_has_two_condition_keys() -> None:
    """Date and time in UTC, and seconds since 1970, without fractions."""
    assert get_time_conditions(1_772_366_400_999) == {
        "aws:currenttime": "2026-03-01T12:00:00Z",
        "aws:epochtime": "1772366400",
    }


def test_condition_keys_are_computed_on_demand_and_once() -> None:
    """Never for a policy without conditions, and once for fifty conditions."""
    made: list[str] = []

    def source(name: str, **values: str) -> Callable[[], Mapping[str, ConditionValue]]:
        def make() -> Mapping[str, ConditionValue]:
            made.append(name)
            return {f"aws:{key}": value for key, value in values.items()}

        return make

    def ask(policy: Any) -> str:
        request_context = RequestContext(
            source("first", username="bob"), source("second", username="alice", userid="7")
        )
        asked = EvaluationRequest(
            principal=BOB, action="kms:Sign", resource=KEY, resource_account=ACCOUNT, context=request_context
        )
        return decide(policy, asked)

    assert ask(key_policy(statement())) == "allowed"
    assert ask(key_policy(statement(Resource=[f"{KEY}0", KEY]))) == "allowed"
    assert made == []
    conditional = statement(Condition={"StringEquals": {"aws:username": "alice"}})
    by_resource = statement(Resource="arn:aws:kms:*:*:key/${aws:username}")
    assert ask(key_policy(*[conditional] * 50, by_resource)) == "KEY"
    assert made == ["first"]
    assert (
        ask(key_policy(statement(Condition={"StringEquals": {"aws:userid": "7", "aws:username": "bob"}}))) == "allowed"
    )
    assert made == ["first", "first", "second"]


def test_the_request_context_records_which_keys_were_read() -> None:
    """Whether or not they had a value."""
    request_context = RequestContext(lambda: {"aws:username": "bob"})
    assert (request_context.get("aws:username", ()), request_context.get("aws:userid", ())) == ("bob", ())
    assert request_context.keys_read == {"aws:username", "aws:userid"}


def test_a_decision_has_reasons() -> None:
    """Kind of policy, position and Sid of the statement, that of the resource first."""
    policy = key_policy(statement(Action="kms:Sign"), statement(Sid="account", Principal={"AWS": ROOT_ARN}))
    on_key = MatchedStatement(PolicyKind.KEY, 2, "account")
    own = compile_attached_policy(statement(Sid="mine"))
    assert evaluate(request(), policy, (own,)) == Allow((on_key, MatchedStatement(PolicyKind.IDENTITY, 1, "mine")))
    assert evaluate(request(ROOT), policy, NO_POLICIES) == Allow((on_key, RootUserAccess()))


def test_a_decision_has_no_truth_value() -> None:
    """Testing it raises TypeError, so that a denial cannot pass as true."""
    for policy in (key_policy(statement()), key_policy(statement("Deny")), key_policy(statement(Action="kms:Sign"))):
        with pytest.raises(TypeError, match="require"):
            bool(evaluate(request(), policy, NO_POLICIES))


WORDS: dict[str, tuple[list[Json], AttachedPolicies, str]] = {
    "nothing in the key policy": (
        [statement(Action="kms:Sign")],
        NO_POLICIES,
        "because no resource-based policy allows the kms:Encrypt action",
    ),
    "nothing in identity policies": (
        [DELEGATED],
        NO_POLICIES,
        "because no identity-based policy allows the kms:Encrypt action",
    ),
    "nothing in the boundary": (
        [DELEGATED],
        BOUNDED,
        "because no permissions boundary allows the kms:Encrypt action",
    ),
    "nothing in the session policy": (
        [DELEGATED],
        IN_SESSION,
        "because no session policy allows the kms:Encrypt action",
    ),
    "a denial in the key policy": (
        [statement("Deny")],
        NO_POLICIES,
        "with an explicit deny in a resource-based policy",
    ),
    "a denial in an identity policy": (
        [DELEGATED],
        (DENY_ALL,),
        "with an explicit deny in an identity-based policy",
    ),
    "a denial in a boundary": (
        [DELEGATED],
        limit(PolicyKind.BOUNDARY, statement("Deny")),
        "with an explicit deny in a permissions boundary",
    ),
    "a denial in a session policy": (
        [DELEGATED],
        limit(PolicyKind.SESSION, statement("Deny")),
        "with an explicit deny in a session policy",
    ),
    "nothing in the account's policy": (
        [TO_ALICE],
        (DECRYPTS,),
        "because no service control policy allows the kms:Encrypt action",
    ),
    "a denial in the account's policy": (
        [TO_ALICE],
        (DENIES,),
        "with an explicit deny in a service control policy",
    ),
}


@pytest.mark.parametrize(("statements", "identity", "words"), WORDS.values(), ids=WORDS.keys())
def test_denials_are_worded_as_in_aws_kms(statements: list[Json], identity: AttachedPolicies, words: str) -> None:
    """With principal, action, resource, and the kind of policy."""
    asked = request(ALICE)
    with pytest.raises(ServiceError) as refused:
        require_allowed(evaluate(asked, key_policy(*statements), identity), asked)
    assert refused.value.code == "AccessDeniedException"
    expected = f"User: {ALICE_ARN} is not authorized to perform: kms:Encrypt on resource: {KEY} {words}"
    assert refused.value.message == expected


HIDDEN = (
    "because the resource does not exist in this Region, no resource-based policies allow access, "
    "or a resource-based policy explicitly denies access"
)
NO_IDENTITY = "because no identity-based policy allows the kms:Encrypt action"
CIPHERTEXT_RESOURCE = "the resource associated with this ciphertext"
FOREIGN: dict[str, tuple[Principal, list[Json], str, str]] = {
    "a key of the caller's account": (
        ALICE,
        [TO_SESSION],
        f"resource: {KEY} because no resource-based policy allows the kms:Encrypt action",
        f"resource: {KEY} because no resource-based policy allows the kms:Encrypt action",
    ),
    "another account's key policy without an allow": (
        OTHER_ALICE,
        [TO_ALICE],
        f"this resource {HIDDEN}",
        f"{CIPHERTEXT_RESOURCE} {HIDDEN}",
    ),
    "another account's key policy with a deny": (
        OTHER_ALICE,
        [statement("Deny")],
        f"this resource {HIDDEN}",
        f"{CIPHERTEXT_RESOURCE} {HIDDEN}",
    ),
    "no allow in the caller's own account": (
        OTHER_ALICE,
        [statement()],
        f"resource: {KEY} {NO_IDENTITY}",
        f"{CIPHERTEXT_RESOURCE} {NO_IDENTITY}",
    ),
}


@pytest.mark.parametrize(("caller", "statements", "named", "by_ciphertext"), FOREIGN.values(), ids=FOREIGN.keys())
def test_denials_do_not_reveal_keys_of_other_accounts(
    caller: Principal, statements: list[Json], named: str, by_ciphertext: str
) -> None:
    """Neither whether a key exists, nor which key a ciphertext belongs to."""
    asked = request(caller)
    with pytest.raises(AccessDenied) as refused:
        require_allowed(evaluate(asked, key_policy(*statements), NO_POLICIES), asked)
    begin = f"User: {caller.arn} is not authorized to perform: kms:Encrypt on"
    assert refused.value.message == f"{begin} {named}"
    assert refused.value.hide_foreign_key_arn().message == f"{begin} {by_ciphertext}"


def test_an_explicit_deny_does_not_reveal_keys_of_other_accounts() -> None:
    """Otherwise callers could use their own policies to find out."""
    asked = request(OTHER_ALICE)
    for own in (DENY_ALL, DENIES, DECRYPTS):
        with pytest.raises(AccessDenied) as refused:
            require_allowed(evaluate(asked, key_policy(TO_ALICE), (own,)), asked)
        assert str(refused.value.message).endswith(f" on this resource {HIDDEN}")
        assert str(refused.value.hide_foreign_key_arn().message).endswith(f" on {CIPHERTEXT_RESOURCE} {HIDDEN}")


def test_require_returns_an_allowed_decision() -> None:
    """Unchanged."""
    asked = request(ALICE)
    decision = evaluate(asked, key_policy(TO_ALICE), NO_POLICIES)
    assert require_allowed(decision, asked) is decision
