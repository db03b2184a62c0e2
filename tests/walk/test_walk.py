"""The conformance tests cover botocore's service model of AWS KMS, except for items that ``reasons.toml`` excuses."""

import os
import subprocess
import sys
import tomllib
from fnmatch import fnmatchcase
from pathlib import Path

import pytest
from botocore.model import ServiceModel

from tests.walk.items import list_declared_items
from tools.generate_shapes import load_kms_model

ROOT = Path(__file__).parents[2]
MODEL = ServiceModel(load_kms_model(), "kms")
REASONS = tomllib.loads((Path(__file__).parent / "reasons.toml").read_text())
PARALLEL_OPTIONS = ("-n", "2", "--dist", "loadgroup", "--no-loadscope-reorder")
SUITE = (Path(__file__).parent / "suite").read_text().split()
"""What speaks the public protocol. ``make test`` runs it only here.

Attested recipients and custom key stores need a service that believes in attestations, or HSMs, of the test.
"""


def list_excused_items(name: str) -> set[str]:
    """Return the items that a reason excuses."""
    patterns = REASONS[name].get("items", ())
    return {item for item in list_declared_items(MODEL) for pattern in patterns if fnmatchcase(item, pattern)}


@pytest.mark.parametrize("name", REASONS)
def test_each_reason_excuses_something(name: str) -> None:
    """Every pattern matches a declared item, and every test that a reason names exists."""
    items, reason = list_declared_items(MODEL), REASONS[name]
    assert reason["because"]
    assert [one for one in reason.get("items", ()) if not any(fnmatchcase(item, one) for item in items)] == []
    for shown_by in reason.get("shown_by", ()):
        path, _, test = shown_by.partition("::")
        assert f"def {test}(" in (ROOT / path).read_text()


@pytest.mark.slow
@pytest.mark.timeout(900)
def test_the_suite_covers_the_service_model_except_for_the_reasons(tmp_path: Path) -> None:
    """The suite runs in processes of its own, so that the result does not depend on other tests.

    Everything is compared in one test: if the suite fails, its output is printed once.
    """
    command = [sys.executable, "-m", "pytest", "-q", *PARALLEL_OPTIONS, "-p", "tests.walk.recording", *SUITE]
    environment = {**os.environ, "WALK_RECORD": str(tmp_path)}
    run = subprocess.run(command, cwd=ROOT, env=environment, capture_output=True, text=True, check=False)
    assert run.returncode == 0, run.stdout
    covered = {item for part in tmp_path.iterdir() for item in part.read_text().splitlines()}
    excused = set().union(*map(list_excused_items, REASONS))
    undeclared = {item for reason in REASONS.values() for item in reason.get("undeclared", ())}
    findings = {
        "neither covered nor excused": list_declared_items(MODEL) - covered - excused,
        "excused, though covered": excused & covered,
        "answered, though not declared": covered - list_declared_items(MODEL) - undeclared,
        "excused as undeclared, but declared or no longer answered": undeclared
        - (covered - list_declared_items(MODEL)),
    }
    assert {finding: sorted(items) for finding, items in findings.items() if items} == {}
