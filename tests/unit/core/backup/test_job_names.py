"""The names of a job's files, of this version and of earlier ones."""

import pytest

from keystead.core.backup import job_names
from keystead.core.backup.job_names import JobFileName


@pytest.mark.parametrize("is_of_version_0_8", [False, True])
@pytest.mark.parametrize("suffix", [".age", ".backup"])
def test_a_name_says_what_was_put_into_it(is_of_version_0_8, suffix):
    ending = (
        f".0123abcd-17{suffix}" if is_of_version_0_8 else job_names.format_ending("0123abcd", 17, "89abcdef", suffix)
    )
    name = job_names.format_name(1_800_000_000_999, ending)
    assert job_names.parse_name(name) == JobFileName(1_800_000_000_000, "0123abcd", 17)
    assert job_names.is_of_other_domain(name, "fedc" * 16)
    assert not job_names.is_of_other_domain(name, "0123abcd" * 8)


def test_a_name_without_a_domain_may_be_of_any():
    name = "keystead-20270115T080000Z.backup"
    assert job_names.parse_name(name) == JobFileName(1_800_000_000_000, "")
    assert not job_names.is_of_other_domain(name, "fedc" * 16)


@pytest.mark.parametrize("name", ["copy.age", "keystead-20271315T080000Z.age", "keystead-99991231T235959Z.age"])
def test_no_job_chose_these_names(name):
    assert job_names.parse_name(name) is None
