"""How tests are selected, scheduled and reported, and the ports that they get."""

import subprocess
import sys
from pathlib import Path

import pytest

from tests.acceptance.service import REPOSITORY
from tests.acceptance.service_processes import find_free_port
from tests.release_files import find_last_release_file
from tests.selection import choose_target


@pytest.mark.parametrize(
    ("directory", "marks", "target"),
    [
        ("unit", [], "check"),
        ("unit", ["slow"], "test-all"),
        ("conformance", ["slow"], "test"),
        ("new", [], "test-all"),
        ("acceptance", ["slow", "essential"], "test"),
        ("acceptance", ["essential", "soak"], "soak"),
        ("hosts", ["slow"], "soak"),
    ],
)
def test_the_directory_and_the_marks_choose_the_target(directory, marks, target):
    assert choose_target(directory, marks) == target


@pytest.mark.slow
def test_the_two_parts_of_test_all_run_each_test_once():
    def collect(*options):
        paths = ("tests/acceptance/releases", "tests/unit/primitives")
        command = [sys.executable, "-m", "pytest", "--verbosity=-1", "--collect-only", *options, *paths]
        return [line for line in subprocess.check_output(command, cwd=REPOSITORY).splitlines() if b"::" in line]

    first, rest = collect("--target=check", "--target=test"), collect("--target=test-all")
    assert any(b"test_rolling_upgrade" in name for name in first)
    assert len(first) + len(rest) == len(collect("-m", "not soak"))


@pytest.mark.slow
def test_neither_the_kernel_nor_another_worker_takes_a_port_before_it_is_bound():
    ports = {find_free_port(), find_free_port()}
    program = "from tests.acceptance.service_processes import find_free_port; print(find_free_port())"
    ports.add(int(subprocess.check_output([sys.executable, "-c", program], cwd=REPOSITORY)))
    first_ephemeral = int(Path("/proc/sys/net/ipv4/ip_local_port_range").read_text().split()[0])
    assert len(ports) == 3
    assert max(ports) < first_ephemeral


MIXED_TESTS = """
import pytest
from tests.programs import require_program

@pytest.fixture
def broken_setup():
    raise ValueError

@pytest.fixture
def broken_teardown():
    yield
    raise ValueError

@pytest.fixture(autouse=True)
def earlier_tests(request, names=[]):
    yield names
    names.append(request.node.name)

def test_first(earlier_tests):
    assert not earlier_tests

def test_setup(broken_setup): ...

def test_call():
    raise ValueError

def test_teardown(broken_teardown): ...

def test_skipped():
    require_program("no-such-program", "its-package")

def test_last(earlier_tests):
    assert not earlier_tests
"""


CRASH_AFTER_FAILURE = """
import os
import pytest

@pytest.fixture
def crashing_teardown():
    yield
    os._exit(1)

def test_failure(crashing_teardown):
    assert 1 + 1 == 3
"""


def run_in_workers(source, directory, **variables):
    (directory / "test_example.py").write_text(source)
    plugins = ("-p", "xdist.plugin", "-p", "tests.scheduling", "-p", "tests.programs")
    options = ("-q", "-n", "2", "--dist", "loadgroup", "--no-loadscope-reorder", "--max-worker-restart=0")
    environment = {"PYTHONPATH": str(REPOSITORY), "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1", **variables}
    command = [sys.executable, "-m", "pytest", *plugins, *options]
    result = subprocess.run(command, cwd=directory, env=environment, capture_output=True, text=True, check=False)
    assert result.returncode == pytest.ExitCode.TESTS_FAILED, result.stdout
    return result.stdout


@pytest.mark.slow
def test_workers_start_at_both_ends_of_the_queue_and_report_every_outcome(tmp_path):
    output = run_in_workers(MIXED_TESTS, tmp_path)
    assert "1 failed, 3 passed, 1 skipped, 2 errors" in output
    assert "not run: 1 of the tests in test_example.py: install the package its-package" in output


@pytest.mark.slow
def test_a_missing_program_is_a_failure_in_continuous_integration(tmp_path):
    assert "2 failed, 3 passed, 2 errors" in run_in_workers(MIXED_TESTS, tmp_path, KEYSTEAD_RUN_ALL_TESTS="1")


@pytest.mark.slow
def test_a_failure_is_reported_even_if_its_worker_then_crashes(tmp_path):
    output = run_in_workers(CRASH_AFTER_FAILURE, tmp_path)
    assert "assert (1 + 1) == 3" in output
    assert "crashed" in output


def test_release_10_is_later_than_release_9(tmp_path: Path) -> None:
    for release in ("9", "10"):
        (tmp_path / release).mkdir()
        (tmp_path / release / "program.tar.xz").touch()
    assert find_last_release_file("*/program.tar.xz", tmp_path).parent.name == "10"
