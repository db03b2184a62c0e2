import errno
import os

import pytest

from keystead.admin.backup.pods.keys import UNFINISHED_CHANGE
from keystead.backup.target.full_store import VERSIONING_REASON
from keystead.core.domain_key_rotation.rotation import MISSING_BACKUP_REASON
from keystead.core.failures import FailureCode, classify_backup_error, parse_failure, translate_sentence
from keystead.core.identities.store_reports import MISSING_STORE_PROBLEM, OUTDATED_STORE_PROBLEM
from keystead.core.protocols.authentication import UNWRITABLE_TRAIL_MESSAGE
from keystead.core.protocols.monitoring import REPORT_CODEC, MonitoringReport, build_report
from keystead.services.frontend.health import FrontEndHealth


@pytest.mark.parametrize(
    ("today", "released", "code"),
    [
        (
            VERSIONING_REASON,
            "the bucket has versioning, so it needs a lifecycle rule that expires noncurrent versions",
            FailureCode.BUCKET_VERSIONED,
        ),
        (
            UNFINISHED_CHANGE,
            "a change of the recovery keys is unfinished: keep all of them, and repeat that command",
            FailureCode.RECOVERY_KEYS_CHANGING,
        ),
        (
            MISSING_STORE_PROBLEM,
            "this host has no users, because no other host has sent it the identity store",
            FailureCode.USERS_MISSING,
        ),
        (
            MISSING_BACKUP_REASON,
            "there is no backup that was begun after the last rewrap and does not need the old domain keys",
            FailureCode.DROP_NEEDS_BACKUP,
        ),
        (
            UNWRITABLE_TRAIL_MESSAGE,
            (
                "The request was not executed, because the audit trail cannot be written. "
                "Ask the operator to check the disk space with keystead status."
            ),
            FailureCode.TRAIL_UNWRITABLE,
        ),
    ],
)
def test_the_sentences_that_version_0_9_matches_stay_and_are_translated(today, released, code):
    assert today == released
    assert translate_sentence(released) == [code]


def test_the_report_of_a_process_without_codes_is_translated():
    health = FrontEndHealth(modules=False, authentication=True, repository=False, clock=False, primary=False)
    assert health.problem == "not working: modules, repository, clock"
    assert MonitoringReport(health.problem, ()).list_problem_codes() == health.failures
    assert MonitoringReport(OUTDATED_STORE_PROBLEM, ()).list_problem_codes() == [FailureCode.USERS_OUTDATED]
    assert MonitoringReport("", ()).list_problem_codes() == []


@pytest.mark.parametrize("number", [errno.ENOENT, errno.ENOSPC, errno.EDQUOT, errno.EACCES])
def test_a_stored_error_without_a_code_gets_that_of_the_error(number):
    error = OSError(number, os.strerror(number), "/mnt/backup")
    assert parse_failure(str(error), "").code is classify_backup_error(error)


def test_a_sentence_with_a_code_is_not_read():
    report = REPORT_CODEC.decode(REPORT_CODEC.encode(build_report(MISSING_STORE_PROBLEM, [FailureCode.OTHER])))
    assert report.list_problem_codes() == [FailureCode.OTHER]
    assert parse_failure("[Errno 2] No such file", "a-code-of-a-later-version").code is FailureCode.OTHER
