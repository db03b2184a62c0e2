"""Each IAM request of a change stands alone."""

from msgspec.structs import replace

from keystead.core.identities.access_jobs import Scope, replace_access
from keystead.core.identities.iam_steps import plan_iam_steps
from keystead.core.identities.principals import Identity, LongTermKey

USER = Identity("arn:aws:iam::000000000000:user/app", "AIDA1")


def test_revoking_one_replica_leaves_the_policy_of_the_other_untouched():
    first, second = (Scope(f"arn:aws:kms:{region}:000000000000:key/mrk-1") for region in ("us-east-1", "eu-west-1"))
    before = replace_access(USER, {first: ["decrypt"], second: ["encrypt"]})
    steps = plan_iam_steps(before, replace_access(before, {second: ["encrypt"]}), "")
    assert list(map(str, steps)) == ["DeleteUserPolicy keystead-access-mrk-1"]


def test_the_access_key_that_signs_is_deleted_last():
    before = replace(USER, keys=(LongTermKey("own", b""), LongTermKey("other", b"")))
    assert [step.subject for step in plan_iam_steps(before, USER, "own")] == ["other", "own"]
