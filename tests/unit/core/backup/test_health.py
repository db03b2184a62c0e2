"""A coordinator's metrics become the codes of ``status``."""

import pytest

from keystead.core import metrics
from keystead.core.backup.health import MAX_LAG_SECONDS, list_backup_faults
from keystead.core.failures import FailureCode

FULL_NEEDED = metrics.FULL_BACKUP_NEEDED_METRIC.sample(1)


@pytest.mark.parametrize(
    ("samples", "failure", "codes"),
    [
        ([metrics.CONTINUOUS_BACKUP_LAG_METRIC.sample(MAX_LAG_SECONDS)], None, []),
        ([metrics.CONTINUOUS_BACKUP_LAG_METRIC.sample(MAX_LAG_SECONDS + 1)], None, ["continuous-backup-failing"]),
        ([], FailureCode.TARGET_FULL, ["continuous-backup-failing"]),
        ([FULL_NEEDED], FailureCode.TARGET_MISSING, ["backup-target-missing"]),
        ([FULL_NEEDED], None, ["full-backup-needed"]),
        ([FULL_NEEDED, metrics.HOST_ROLLBACK_DETECTED_METRIC.sample(1)], None, ["host-rolled-back"]),
        ([metrics.FULL_BACKUP_FAILING_METRIC.sample(1)], None, ["full-backup-failing"]),
    ],
)
def test_a_cause_is_named_without_its_symptoms(samples, failure, codes):
    assert list_backup_faults(samples, failure) == codes
