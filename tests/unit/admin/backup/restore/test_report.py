"""The order in which a restore names what is wrong."""

from keystead.admin.backup.restore.report import RestoreReport, describe_report
from keystead.core.backup.catalog import Proof


def test_a_damaged_backup_is_named_before_the_gaps_that_follow_from_it():
    report = RestoreReport(
        backup="full-1",
        taken=0,
        domain="domain",
        region="us-east-1",
        keys_until=0,
        users_until=0,
        key_changes=0,
        proof=Proof.PROVED,
        opened_keys=1,
        external_keys=0,
        also_needs=None,
        gaps=["a key is missing"],
        left_out=[],
        damaged=["full-2 was cut short"],
    )
    problems = [remark.text for remark in describe_report(report, now=0).headlines]
    assert problems == ["unusable: full-2 was cut short", "gap: a key is missing"]
