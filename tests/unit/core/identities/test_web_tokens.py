"""Tokens of issuers: who signed them, for whom, about whom, and until when."""

import json

import pytest
from msgspec.structs import replace

from keystead.core.identities.issuers import Issuer, IssuerKey, check_issuer, parse_key_set, put_issuer, remove_issuer
from keystead.core.identities.web_tokens import verify_token
from keystead.errors import ForbiddenError, FormatError, NotFoundError, OperatorError, ServiceError, UsageError
from tests.simulators.simulated_host import DEFAULT_TIME_MS
from tests.simulators.web_tokens import HEADER, forge_hmac_token, make_key_set, make_signed_token, make_unsigned_token

NOW = DEFAULT_TIME_MS // 1000
CLUSTER = "https://kubernetes.default.svc.cluster.local"
SUBJECT = "system:serviceaccount:shop:payments"
CLAIMS = {"iss": CLUSTER, "aud": ["keystead", "other"], "sub": SUBJECT, "iat": NOW, "nbf": NOW, "exp": NOW + 600}


def make_cluster_issuer(name, number=1, **members):
    """Return a cluster with a key of its own."""
    keys = parse_key_set(json.dumps(make_key_set(number)).encode())
    return Issuer(name=name, url=CLUSTER, audiences=("keystead",), keys=keys, **members)


SHOP = make_cluster_issuer("shop.example")


def get_token_error(token, issuers=(SHOP,), now=DEFAULT_TIME_MS):
    """Return the error that a token is refused with."""
    with pytest.raises(ServiceError) as error:
        verify_token(token, issuers, now)
    return error.value.code, error.value.message


def test_a_token_identifies_the_caller():
    """Its claims are condition keys, but for what has more than one level."""
    more = {"ref": "main", "admin": True, "run": 7, "groups": ["a", "b"], "kubernetes.io": {"namespace": "shop"}}
    shown = verify_token(make_signed_token({**CLAIMS, **more}), [SHOP], DEFAULT_TIME_MS)
    assert (shown.issuer.name, shown.subject, shown.audience) == ("shop.example", SUBJECT, "keystead")
    found = {name.partition(":")[2]: value for name, value in shown.conditions.items()}
    expected = {"sub": SUBJECT, "aud": "keystead", "ref": "main", "admin": "true", "run": "7", "groups": ("a", "b")}
    expected |= {"kubernetes.io": "{}", "kubernetes.io.namespace": "shop"}
    assert found == expected | {"iss": CLUSTER, "iat": str(NOW), "nbf": str(NOW), "exp": str(NOW + 600)}


def test_two_clusters_are_distinguished_by_their_keys():
    """All of them call themselves alike."""
    both = (make_cluster_issuer("billing.example", 2), SHOP)
    assert verify_token(make_signed_token(CLAIMS), both, DEFAULT_TIME_MS).issuer.name == "shop.example"
    assert verify_token(make_signed_token(CLAIMS, number=2), both, DEFAULT_TIME_MS).issuer.name == "billing.example"
    assert get_token_error(make_signed_token(CLAIMS, number=3), both)[0] == "InvalidIdentityToken"


def test_the_fetcher_accepts_no_token_from_an_issuer_with_operator_supplied_keys():
    """By saying that its key is that of another issuer with the same URL."""
    both = (make_cluster_issuer("billing.example", is_fetched=True), SHOP)
    assert verify_token(make_signed_token(CLAIMS), both, DEFAULT_TIME_MS).issuer.name == "shop.example"


def test_another_claim_can_serve_as_the_subject():
    """Then ``sub`` means that one in policies, whatever the token has as ``sub`` or ``SUB``."""
    by_mail = make_cluster_issuer("shop.example", subject="email")
    token = make_signed_token(
        {**CLAIMS, "email": "ada@example.com", "email_verified": "true", "SUB": "eve", "AUD": "eve"}
    )
    shown = verify_token(token, [by_mail], DEFAULT_TIME_MS)
    assert shown.subject == shown.conditions["shop.example:sub"] == "ada@example.com"
    assert shown.conditions["shop.example:aud"] == "keystead"
    assert get_token_error(make_signed_token(CLAIMS), [by_mail])[0] == "IDPRejectedClaim"


@pytest.mark.parametrize("unverified", [False, "false", "False", "", 1, None, ["true"]])
def test_an_unverified_email_address_is_no_subject(unverified):
    """At many providers, people can enter someone else's address in their own profile."""
    by_mail = make_cluster_issuer("shop.example", subject="email")
    claims = {**CLAIMS, "email": "ada@example.com"}
    assert verify_token(make_signed_token({**claims, "email_verified": True}), [by_mail], DEFAULT_TIME_MS)
    token = make_signed_token(claims if unverified is None else {**claims, "email_verified": unverified})
    assert get_token_error(token, [by_mail])[0] == "IDPRejectedClaim"
    assert verify_token(token, [replace(by_mail, accepts_unverified_email=True)], DEFAULT_TIME_MS)
    assert verify_token(token, [make_cluster_issuer("shop.example")], DEFAULT_TIME_MS).subject == CLAIMS["sub"]


@pytest.mark.parametrize(("is_verified", "is_accepted"), [(False, False), (True, False), (False, True)])
def test_trust_policies_cannot_rely_on_an_unverified_email_address(is_verified, is_accepted):
    issuer = replace(make_cluster_issuer("shop.example"), accepts_unverified_email=is_accepted)
    token = make_signed_token({**CLAIMS, "email": "ada@example.com", "email_verified": is_verified})
    withheld = verify_token(token, [issuer], DEFAULT_TIME_MS).select_withheld_keys(["shop.example:email"])
    assert bool(withheld) is not (is_verified or is_accepted)


@pytest.mark.parametrize(
    ("changed", "code", "message"),
    [
        ({"iss": "https://other.example"}, "InvalidIdentityToken", "No OpenIDConnect provider found"),
        ({"aud": "sts.amazonaws.com"}, "InvalidIdentityToken", "Incorrect token audience"),
        ({"aud": None}, "InvalidIdentityToken", "Incorrect token audience"),
        ({"exp": NOW}, "ExpiredTokenException", "Token expired"),
        ({"exp": None}, "IDPRejectedClaim", "no expiry time"),
        ({"exp": "never"}, "IDPRejectedClaim", "exp is not a valid timestamp"),
        ({"exp": True}, "IDPRejectedClaim", "exp is not a valid timestamp"),
        ({"exp": 2**40}, "IDPRejectedClaim", "exp is not a valid timestamp"),
        ({"nbf": NOW + 301}, "IDPRejectedClaim", "not valid yet"),
        ({"iat": NOW + 301}, "IDPRejectedClaim", "not valid yet"),
        ({"sub": None}, "IDPRejectedClaim", "claim sub must be"),
        ({"sub": "a\nb"}, "IDPRejectedClaim", "claim sub must be"),
        ({"sub": "a" * 256}, "IDPRejectedClaim", "claim sub must be"),
        ({"https://aws.amazon.com/tags": {"principal_tags": {"team": ["red"]}}}, "IDPRejectedClaim", "session tags"),
    ],
)
def test_a_token_needs_the_right_audience_and_validity_period(changed, code, message):
    found = get_token_error(make_signed_token({**CLAIMS, **changed}))
    assert found[0] == code
    assert message in found[1]


@pytest.mark.parametrize(
    ("token", "message"),
    [
        (make_unsigned_token(CLAIMS), "signature algorithm"),
        (make_unsigned_token(CLAIMS, "None"), "signature algorithm"),
        (make_unsigned_token(CLAIMS, "RS256"), "does not match any key"),
        (make_unsigned_token(CLAIMS, "PS256"), "kid and alg"),
        (forge_hmac_token(CLAIMS), "signature algorithm"),
        (make_signed_token(CLAIMS, {**HEADER, "kid": "2"}), "kid and alg"),
        (make_signed_token(CLAIMS, {**HEADER, "crit": ["b64"], "b64": False}), "extensions"),
        (make_signed_token(CLAIMS, {**HEADER, "typ": "logout+jwt"}), "unsupported token type"),
        (make_signed_token(CLAIMS, {**HEADER, "typ": ["JWT"]}), "unsupported token type"),
        (make_signed_token(json.dumps(CLAIMS)[:-1] + ', "sub": "system:admin"}'), "duplicate member names"),
        (make_signed_token(json.dumps(CLAIMS)[:-1] + ', "a": NaN}'), "JSON is malformed"),
        (make_signed_token("[" * 9_000), "JSON is malformed"),
        (make_signed_token("[]"), "must be JSON objects"),
        (make_signed_token(CLAIMS) + ".", "three parts"),
        (make_signed_token(CLAIMS) + "=", "base64url"),
        (make_signed_token(CLAIMS).replace(".", "\n."), "base64url"),
        ("", "three parts"),
    ],
)
def test_a_token_chooses_nothing_but_the_key(token, message):
    """Neither an algorithm nor another reading of its bytes."""
    code, found = get_token_error(token)
    assert code == "InvalidIdentityToken"
    assert message in found


def test_a_key_set_may_have_other_keys():
    """A key without an id is for tokens without one, or with any."""
    (key,) = make_key_set()["keys"]
    nameless = {name: value for name, value in key.items() if name not in {"kid", "use", "alg"}}
    unusable = {**key, "alg": "RS1"}, {**key, "kid": 1}
    content = json.dumps({"keys": [{**key, "use": "enc"}, {"kty": "new"}, *unusable, nameless]})
    skipped = []
    assert parse_key_set(content.encode(), skipped.append)[0] == IssuerKey("", "RS256", SHOP.keys[0].public)
    assert [text.partition(":")[0] for text in skipped] == ["key 1", "key number 2", "key 1", "key number 4"]
    assert verify_token(make_signed_token(CLAIMS, {"alg": "RS256"}), [SHOP], DEFAULT_TIME_MS).subject == SUBJECT
    without_id = replace(SHOP, keys=parse_key_set(content.encode()))
    assert verify_token(make_signed_token(CLAIMS), [without_id], DEFAULT_TIME_MS).subject == SUBJECT


@pytest.mark.parametrize(
    ("content", "message"),
    [
        ("", "JSON is malformed"),
        ("[]", "not a JSON Web Key Set"),
        ('{"keys": ["a"]}', "not a JSON Web Key Set"),
        ('{"keys": [], "keys": []}', "duplicate member"),
        ('{"keys": []}', "no key for signatures"),
        ('{"keys": [{"kty": "oct", "k": "AQAB"}]}', "secret key"),
        (json.dumps(make_key_set(d="AQAB")), "secret key"),
        (json.dumps(make_key_set(kid=1)), "id of a key"),
        (json.dumps(make_key_set(kid="line\nbreak")), "id of a key"),
        (json.dumps(make_key_set(kid="\ud800")), "valid Unicode"),
        (json.dumps(make_key_set(alg="HS256")), "alg member"),
        (json.dumps({"keys": make_key_set()["keys"] * 101}), "more than 100 keys"),
    ],
)
def test_a_file_that_is_not_a_key_set_is_rejected(content, message):
    with pytest.raises(FormatError, match=message):
        parse_key_set(content.encode())


def test_issuers_are_known_by_name():
    """Those of an issuer that is put again are replaced."""
    other = make_cluster_issuer("a.example", 2)
    both = put_issuer(put_issuer((), SHOP), other)
    assert both == (other, SHOP)
    changed = replace(SHOP, audiences=("keystead", "keystead-test"))
    assert put_issuer(both, changed) == (other, changed)
    assert remove_issuer(both, "a.example") == (SHOP,)
    with pytest.raises(NotFoundError):
        remove_issuer(both, "b.example")
    many = tuple([make_cluster_issuer(f"{number}.example") for number in range(100)])
    with pytest.raises(ForbiddenError):
        put_issuer(many, SHOP)


def test_two_issuers_cannot_have_the_same_keys():
    """A token would be of both, and of the wrong one for a trust policy."""
    again = replace(SHOP, name="b.example")
    with pytest.raises(ForbiddenError, match="has the same keys"):
        put_issuer((SHOP,), again)
    with pytest.raises(ForbiddenError, match="has the same keys"):
        put_issuer((SHOP,), replace(again, keys=(replace(SHOP.keys[0], id=""),)))
    fetched = replace(SHOP, is_fetched=True)
    with pytest.raises(ForbiddenError, match="has the same keys"):
        put_issuer((fetched,), replace(again, is_fetched=True, keys=()))
    assert len(put_issuer((SHOP,), replace(again, url="https://b.example"))) == 2


def test_fetched_keys_stay_when_something_else_of_the_issuer_changes():
    """They come from the same place."""
    fetched = replace(SHOP, is_fetched=True)
    changed = replace(fetched, audiences=("other",), keys=())
    assert put_issuer((fetched,), changed)[0].keys == SHOP.keys
    for former in (SHOP, replace(fetched, url="https://b.example")):
        assert put_issuer((former,), changed)[0].keys == ()


@pytest.mark.parametrize(
    "changed",
    [
        {"name": "https://shop.example"},
        {"name": "shop|example"},
        {"name": "AWS"},
        {"name": ""},
        {"url": ""},
        {"url": "a\nb"},
        {"audiences": ()},
        {"audiences": ("",)},
        {"audiences": ("a" * 256,)},
        {"subject": "a b"},
        {"url": "http://shop.example", "is_fetched": True},
    ],
)
def test_an_issuer_that_no_policy_could_name_is_refused(changed):
    with pytest.raises(UsageError):
        check_issuer(replace(SHOP, **changed))


def test_whitespace_around_a_token_is_ignored():
    assert verify_token(f" \t{make_signed_token(CLAIMS)}\r\n", [SHOP], DEFAULT_TIME_MS).subject == SUBJECT


@pytest.mark.parametrize("kind", ["at+jwt", "application/AT+JWT"])
def test_access_tokens_need_the_operators_consent(kind):
    token, allowing = make_signed_token(CLAIMS, {**HEADER, "typ": kind}), [replace(SHOP, accepts_access_tokens=True)]
    assert "--accept-access-tokens" in get_token_error(token)[1]
    assert verify_token(token, allowing, DEFAULT_TIME_MS).subject == SUBJECT
    assert (
        "unsupported token type"
        in get_token_error(make_signed_token(CLAIMS, {**HEADER, "typ": "logout+jwt"}), allowing)[1]
    )


@pytest.mark.parametrize("algorithm", ["RS384", "RS512", "PS256", "PS384", "PS512"])
def test_an_rsa_key_verifies_other_algorithms_only_if_it_names_none(algorithm):
    content, token = make_key_set(), make_signed_token(CLAIMS, {**HEADER, "alg": algorithm})
    del content["keys"][0]["alg"]
    unnamed = replace(SHOP, keys=parse_key_set(json.dumps(content).encode()))
    assert verify_token(token, [unnamed], DEFAULT_TIME_MS).subject == SUBJECT
    assert "kid and alg" in get_token_error(token)[1]
    assert "signature algorithm" in get_token_error(forge_hmac_token(CLAIMS), [unnamed])[1]


def test_padded_parameters_and_the_key_use_of_spiffe_are_accepted():
    content = make_key_set(use="jwt-svid", n=make_key_set()["keys"][0]["n"] + "==")
    assert parse_key_set(json.dumps(content).encode()) == SHOP.keys


def test_a_claim_in_another_letter_case_cannot_pass_for_a_membership_claim():
    token = make_signed_token({**CLAIMS, "groups": ["sales"], "Groups": "payments"})
    assert get_token_error(token, [replace(SHOP, membership_claims=("groups",))])[0] == "IDPRejectedClaim"


def test_an_issuer_without_an_audience_is_not_registered():
    issuer = replace(make_cluster_issuer("cluster"), audiences=())
    with pytest.raises(OperatorError, match="audiences"):
        put_issuer((), issuer)
