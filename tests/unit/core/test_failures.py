import errno
import os

import pytest

from keystead.core.failures import FailureCode, classify_backup_error, parse_failure
from keystead.core.identities.store_reports import MISSING_STORE_PROBLEM
from keystead.core.protocols.authentication import (
    OUTDATED_STORE_MESSAGE,
    IdentityResponse,
)
from keystead.core.protocols.aws_query.rendering import render_error
from keystead.core.protocols.monitoring import REPORT_CODEC, build_report
from keystead.transport.clients.identity_client import list_refusal_codes


def test_the_code_of_an_identity_error_counts_and_not_its_sentence():
    body = render_error("sts", "ServiceUnavailable", OUTDATED_STORE_MESSAGE, "id", "cut-off")
    assert list_refusal_codes(IdentityResponse(1, 503, bytes(16), body)) == [FailureCode.CUT_OFF]


def test_a_stored_refusal_of_a_versioned_bucket_gets_its_code():
    stored = "the bucket has versioning, so it needs a lifecycle rule that expires noncurrent versions"
    assert parse_failure(stored, "").code is FailureCode.BUCKET_VERSIONED


@pytest.mark.parametrize("number", [errno.ENOENT, errno.ENOSPC, errno.EDQUOT, errno.EACCES])
def test_a_stored_error_without_a_code_gets_that_of_the_error(number):
    error = OSError(number, os.strerror(number), "/mnt/backup")
    assert parse_failure(str(error), "").code is classify_backup_error(error)


def test_a_sentence_with_a_code_is_not_read():
    report = REPORT_CODEC.decode(REPORT_CODEC.encode(build_report(MISSING_STORE_PROBLEM, [FailureCode.OTHER])))
    assert report.list_problem_codes() == [FailureCode.OTHER]
    assert parse_failure("[Errno 2] No such file", "a-code-of-a-later-version").code is FailureCode.OTHER
