"""A name or tag is needed only if nobody is certain to keep PutKeyPolicy without it."""

import pytest

from keystead.core.access.keys import KeyFacts
from keystead.core.access.lockout import find_needed_labels
from tests.unit.core.access.label_policies import ROOT, allow, build_policy, require_name, require_tag

ROLE = ROOT.replace("root", "role/team/admin")
BY_TAG = allow(require_tag("team"))


@pytest.mark.parametrize(
    ("statements", "needed"),
    [
        ([allow()], []),
        ([BY_TAG], ["team"]),
        ([allow(require_tag("TEAM"), ROLE)], ["team"]),
        ([allow(require_name("pay"))], ["alias/pay"]),
        ([allow(require_name("pay*"))], ["alias/pay", "alias/payroll"]),
        ([allow(), allow(require_tag("team", "StringNotEquals"), "*", Effect="Deny")], ["team"]),
        ([allow(require_tag("team") | {"ArnEquals": {"aws:PrincipalArn": ROLE}}, "*")], ["team"]),
        ([allow({"StringEquals": {"aws:PrincipalTag/team": "${aws:ResourceTag/team}"}})], ["team"]),
        ([allow({"StringEquals": {"aws:ResourceTag/team": "${aws:PrincipalTag/team}"}})], ["team"]),
        ([allow(require_tag("team", "StringEqualsIfExists"))], []),
        ([allow({"Bool": {"aws:MultiFactorAuthPresent": "true"}})], []),
        ([allow(require_tag("team"), Action="kms:Decrypt"), allow(Action="kms:Put*")], []),
        ([BY_TAG, allow(principal=ROLE)], []),
        ([BY_TAG, allow(Action="kms:Decrypt")], ["team"]),
        ([BY_TAG, allow(principal="arn:aws:iam::111122223333:root")], ["team"]),
        ([BY_TAG, allow(principal="AIDA" + "A" * 16)], ["team"]),
        ([BY_TAG, allow({"StringEquals": {"kms:ViaService": "s3"}}, "*")], ["team"]),
    ],
)
def test_needed_labels(statements, needed):
    key = KeyFacts(
        arn=f"arn:aws:kms:us-east-1:000000000000:key/mrk-{'a' * 32}",
        policy=build_policy(*statements),
        aliases=("alias/pay", "alias/payroll"),
        tags={"team": "red", "color": "red"},
    )
    labels = find_needed_labels(key)
    assert [*labels.aliases, *labels.tags] == needed
