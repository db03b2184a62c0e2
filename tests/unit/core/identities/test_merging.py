"""A merge of two identity stores permits nothing that either of them forbids."""

import json

import pytest
from msgspec.structs import replace

from keystead.core.identities.client_certificates import index_certificates
from keystead.core.identities.entry_fields import record_change_in_history
from keystead.core.identities.managed_policies import ManagedPolicy, PolicyVersion
from keystead.core.identities.merging import merge_stores
from keystead.core.identities.principals import Identity
from keystead.core.identities.revocations import Revocation
from keystead.core.identities.store import IdentityStore
from keystead.core.policy.document import PolicyKind, parse_policy
from keystead.identifiers import OperatorId
from tests.unit.core.identities.example_stores import (
    ADA,
    BASE,
    IAM,
    ISSUER,
    ISSUER_KEYS,
    KEY,
    NARROWED_POLICY,
    NEW_CERTIFICATE,
    OLD_CERTIFICATE,
    POLICY,
    POLICY_WITH_DENY,
    ROOT,
    change_ada,
    make_policy_json,
)


def read_policy(text):
    parse_policy(text, PolicyKind.IDENTITY)
    return {f"{statement['Effect']} {statement['Action']}" for statement in json.loads(text)["Statement"]}


INTERSECTION = {"Allow kms:Encrypt", "Deny kms:CreateGrant"}


def merge(first, second):
    """Return the merge of two changes of the same store, which must not depend on their order."""
    sides = [
        record_change_in_history(BASE, replace(BASE, **change), OperatorId(bytes([host]) * 16), 2)
        for host, change in enumerate((first, second), 1)
    ]
    assert merge_stores(*sides) == merge_stores(*reversed(sides))
    return merge_stores(*sides)


def test_every_field_of_the_store_is_merged():
    """A new field has to be handled in ``merge_stores``, which would otherwise reset it."""
    merged = {"identities", "policies", "issuers", "ended", "holders", "storage", "trail", "history"}
    assert set(IdentityStore.__struct_fields__) == merged | {"session_keys", "bucket_keys", "key_store_keys"}


@pytest.mark.parametrize(
    "revocation",
    [
        {"keys": ()},
        {"keys": (replace(KEY, active=False),)},
        {"policies": (), "policy_names": ()},
        {"policies": (NARROWED_POLICY,)},
        {"managed": ()},
        {"boundary": NARROWED_POLICY},
    ],
)
def test_changes_of_different_fields_of_one_user_are_both_kept(revocation):
    stored, conflicts = merge(change_ada(**revocation), change_ada(tags={"team": "red"}))
    assert stored.identities == (ROOT, replace(ADA, tags={"team": "red"}, **revocation))
    assert conflicts == ()


def test_a_revoked_certificate_stays_revoked_beside_a_renewal():
    stored, _ = merge(change_ada(certificates=()), change_ada(certificates=(OLD_CERTIFICATE, NEW_CERTIFICATE)))
    assert stored.identities[1].certificates == (NEW_CERTIFICATE,)


def test_a_certificate_that_each_side_gave_to_another_user_identifies_neither():
    bob = Identity(f"{IAM}user/bob", "AIDABOB", certificates=(NEW_CERTIFICATE,))
    stored, _ = merge({"identities": (ROOT, ADA, bob)}, change_ada(certificates=(OLD_CERTIFICATE, NEW_CERTIFICATE)))
    assert index_certificates(stored.identities).keys() == {OLD_CERTIFICATE.fingerprint}


def test_a_deletion_wins_over_a_change():
    assert merge({"identities": (ROOT,)}, change_ada(tags={"team": "red"})).stored.identities == (ROOT,)
    assert merge(change_ada(keys=()), change_ada(keys=(replace(KEY, active=False),))).stored.identities[1].keys == ()
    assert merge({"issuers": ()}, {"issuers": (replace(ISSUER, keys=()),)}).stored.issuers == ()


def test_a_policy_that_both_sides_changed_has_their_shared_allows_and_all_denials():
    stored, conflicts = merge(change_ada(policies=(NARROWED_POLICY,)), change_ada(policies=(POLICY_WITH_DENY,)))
    assert (read_policy(stored.identities[1].inline_policies["use"]), conflicts) == (INTERSECTION, (ADA.arn,))
    stored, _ = merge(change_ada(boundary=NARROWED_POLICY), change_ada(boundary=POLICY.arn))
    assert read_policy(stored.identities[1].boundary) == INTERSECTION
    stored, _ = merge(
        *[{"identities": (replace(ROOT, policies=(text,)), ADA)} for text in (NARROWED_POLICY, POLICY_WITH_DENY)]
    )
    assert [read_policy(text) for text in stored.identities[0].policies] == [INTERSECTION]


@pytest.mark.parametrize("other_id", ["ANPAUSE", "ANPACREATEDAGAIN"])
def test_a_managed_policy_that_both_sides_wrote_gets_a_combined_version(other_id):
    sides = [
        {"policies": (ManagedPolicy(POLICY.arn, unique_id, (PolicyVersion(2, text, 2),), 2, 2),)}
        for unique_id, text in (
            ("ANPAUSE" if other_id == "ANPAUSE" else "ANPANEW", NARROWED_POLICY),
            (other_id, POLICY_WITH_DENY),
        )
    ]
    (policy,) = merge(*sides).stored.policies
    assert read_policy(policy.text) == INTERSECTION


def test_managed_policies_without_a_shared_statement_become_a_valid_one_without_effect():
    texts = make_policy_json("Allow kms:Sign"), make_policy_json("Allow kms:Verify")
    (policy,) = merge(
        *[{"policies": (replace(POLICY, versions=(PolicyVersion(1, text, 2),)),)} for text in texts]
    ).stored.policies
    parse_policy(policy.text, PolicyKind.IDENTITY)
    assert "Allow" not in policy.text


def test_a_policy_that_one_side_deleted_and_the_other_attached_leaves_its_denials():
    bob = Identity(f"{IAM}user/bob", "AIDABOB", managed=(POLICY.arn,))
    stored, _ = merge(change_ada(managed=()) | {"policies": ()}, {"identities": (ROOT, ADA, bob)})
    assert stored.identities[2].managed == ()
    assert read_policy(stored.identities[2].inline_policies["merged-use"]) == {"Deny kms:CreateGrant"}


def test_without_a_history_a_one_sided_attachment_leaves_its_denials():
    sides = [replace(BASE, history=None, **change) for change in ({}, change_ada(managed=()))]
    ada = merge_stores(*sides).stored.identities[1]
    assert (ada.managed, read_policy(ada.inline_policies["merged-use"])) == ((), {"Deny kms:CreateGrant"})


def test_the_newer_of_two_users_with_the_same_name_wins():
    sides = [{"identities": (ROOT, ADA, Identity(f"{IAM}user/bob", f"AIDA{time}", created=time))} for time in (5, 6)]
    stored, conflicts = merge(*sides)
    assert ([identity.unique_id for identity in stored.identities[2:]], conflicts) == (["AIDA6"], (f"{IAM}user/bob",))


def test_withdrawn_issuer_keys_and_session_revocations_survive_a_merge():
    first = {"issuers": (replace(ISSUER, keys=ISSUER_KEYS[1:]),), "ended": (Revocation("AIDAADA", 9),)}
    second = {"issuers": (replace(ISSUER, keys=ISSUER_KEYS[:2]),), "ended": (Revocation("AIDAADA", 7),)}
    stored, _ = merge(first, second)
    assert (stored.issuers[0].keys, stored.ended) == (ISSUER_KEYS[1:2], (Revocation("AIDAADA", 9),))


def test_an_issuer_keeps_the_membership_claims_that_both_sides_declared():
    sides = [{"issuers": (replace(ISSUER, membership_claims=(own, "groups")),)} for own in ("roles", "teams")]
    assert merge(*sides).stored.issuers[0].membership_claims == ("groups",)
