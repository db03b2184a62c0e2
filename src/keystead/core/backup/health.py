"""What a coordinator tells the front ends of its host about its backups (``spec/domain-description.md``)."""

from collections.abc import Iterable
from enum import StrEnum
from typing import Final

from keystead.core import metrics
from keystead.core.common_metrics import Sample
from keystead.core.failures import FailureCode

MAX_LAG_SECONDS: Final = 60
"""A continuous backup whose target lacks changes of this age counts as failing."""
MAX_BACKUP_AGE_MS: Final = 2 * 86_400_000
MIN_FORMAT_LEVEL_FOR_BACKUP_HEALTH: Final = 13
"""Version 0.12 would take the file for a document of the domain, and back it up. Ends with 0.14."""


class BackupFault(StrEnum):
    """The codes of the findings of ``keystead status`` that a coordinator knows by itself."""

    TARGET_MISSING = "backup-target-missing"
    CONTINUOUS_FAILING = "continuous-backup-failing"
    FULL_FAILING = "full-backup-failing"
    FULL_NEEDED = "full-backup-needed"
    HOST_ROLLED_BACK = "host-rolled-back"
    DRILL_FAILED = "drill-failed"


def list_backup_faults(samples: Iterable[Sample], failure: FailureCode | None) -> list[BackupFault]:
    """Judge the metrics that ``status`` also reads. ``failure`` is that of the last attempt to update the target."""
    if failure is FailureCode.TARGET_MISSING:
        return [BackupFault.TARGET_MISSING]  # the other faults follow from it
    values = {sample.metric: sample.value for sample in samples}
    is_rolled_back = values.get(metrics.HOST_ROLLBACK_DETECTED_METRIC.name)
    is_behind = values.get(metrics.CONTINUOUS_BACKUP_LAG_METRIC.name, 0) > MAX_LAG_SECONDS
    conditions = {
        BackupFault.HOST_ROLLED_BACK: is_rolled_back,
        BackupFault.FULL_NEEDED: values.get(metrics.FULL_BACKUP_NEEDED_METRIC.name) and not is_rolled_back,
        BackupFault.CONTINUOUS_FAILING: failure is not None or is_behind,
        BackupFault.FULL_FAILING: values.get(metrics.FULL_BACKUP_FAILING_METRIC.name),
    }
    return [fault for fault, applies in conditions.items() if applies]
