"""The programs in ``examples`` work as their README says. ``test_move_from_aws.py`` runs the migration."""

import shutil
from pathlib import Path

import pytest

from tests.acceptance.domain_operator import DomainOperator, remove_delay_before_retirement
from tests.acceptance.guides.transcripts import (
    read_transcript_steps,
    run_in_one_shell,
    run_transcript,
    start_as_declared,
)
from tests.acceptance.service import REPOSITORY
from tests.hosts import pages

pytestmark = [pytest.mark.slow, pytest.mark.timeout(300)]

PAGE = "examples/README.md"


@pytest.fixture
def folder(tmp_path: Path) -> Path:
    shutil.copytree(REPOSITORY / "examples", tmp_path / "examples")
    return tmp_path


def test_a_tenant_is_erased_with_a_receipt_and_another_keeps_its_data(folder: Path) -> None:
    program = "python examples/tenants.py"
    steps = read_transcript_steps(PAGE)
    erasure = next(index for index, (command, _) in enumerate(steps) if " erase " in command)
    before = [
        (f"{program} sign-up other; echo kept | {program} encrypt other > other.enc; {program} sign-up other", []),
        (f"{program} decrypt other < order.enc || echo refused", ["refused"]),
    ]
    after = [("keystead decrypt order.enc || echo erased", ["erased"]), ("keystead decrypt other.enc", ["kept"])]
    with start_as_declared(PAGE, folder) as service:
        service.stop()
    remove_delay_before_retirement(service.data)
    with start_as_declared(PAGE, folder) as service:
        DomainOperator(service).set_min_retirement_time(0)
        run_transcript([*steps[:erasure], *before, steps[erasure], *after, *steps[erasure + 1 :]], folder)


def test_the_fixtures_serve_parallel_tests_whatever_the_shell_has_set(folder: Path) -> None:
    settings = f"export AWS_PROFILE=missing KEYSTEAD_DATA=own PYTEST_ADDOPTS=--basetemp={folder}/temporary"
    _, printed = run_in_one_shell([settings, *pages.read_commands(PAGE, "Tests")], folder)
    assert "2 passed" in printed[-1]
    assert len(list(folder.glob("temporary/*/keystead0/data"))) == 2
    assert not (folder / "own").exists()
