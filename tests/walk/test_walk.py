"""The conformance tests cover botocore's service model of AWS KMS, except for items that ``reasons.toml`` excuses."""

import os
import subprocess
import sys
import tomllib
from fnmatch import fnmatchcase
from pathlib import Path

import pytest
from botocore.model import ServiceModel

from tests.simulators.soft_hsm import require_soft_hsm
from tests.walk.items import list_declared_items
from tools.generate_shapes import load_kms_model

ROOT = Path(__file__).parents[2]
DECLARED_ITEMS = list_declared_items(ServiceModel(load_kms_model(), "kms"))
REASONS = tomllib.loads((Path(__file__).parent / "reasons.toml").read_text())
UNDECLARED_ITEMS = {item for reason in REASONS.values() for item in reason.get("undeclared", ())}
SUITE = (
    "tests/conformance",
    "tests/acceptance/keys/test_attested_recipients.py",
    "tests/acceptance/keys/test_custom_key_stores.py",
)
"""What speaks the public protocol.

Attested recipients and custom key stores need a service that believes in attestations, or HSMs, of the test.
"""


def list_excused_items(kind: str) -> set[str]:
    """Return the declared items that match a pattern in this field of any reason."""
    patterns = [pattern for reason in REASONS.values() for pattern in reason.get(kind, ())]
    return {item for item in DECLARED_ITEMS for pattern in patterns if fnmatchcase(item, pattern)}


def compare_with_reasons(covered: set[str]) -> dict[str, list[str]]:
    """Return the items whose coverage contradicts the service model or the reasons."""
    excused = list_excused_items("items")
    findings = {
        "neither covered nor excused": DECLARED_ITEMS - covered - excused - list_excused_items("transient"),
        "excused, though covered": excused & covered,
        "answered, though not declared": covered - DECLARED_ITEMS - UNDECLARED_ITEMS,
        "excused as undeclared, but declared or no longer answered": UNDECLARED_ITEMS - (covered - DECLARED_ITEMS),
    }
    return {finding: sorted(items) for finding, items in findings.items() if items}


def test_only_transient_items_may_be_seen_or_missed() -> None:
    covered = (DECLARED_ITEMS - list_excused_items("items")) | UNDECLARED_ITEMS
    assert compare_with_reasons(covered | {"KeyState Updating"}) == {}
    assert compare_with_reasons(covered - {"KeyState Updating"}) == {}
    assert compare_with_reasons(covered | {"KeySpec SM2"}) == {"excused, though covered": ["KeySpec SM2"]}
    assert compare_with_reasons(covered - {"Encrypt"}) == {"neither covered nor excused": ["Encrypt"]}


@pytest.mark.parametrize("name", REASONS)
def test_each_reason_excuses_something(name: str) -> None:
    """Every pattern matches a declared item, and every test that a reason names exists."""
    reason = REASONS[name]
    assert reason["because"]
    for pattern in (*reason.get("items", ()), *reason.get("transient", ())):
        assert any(fnmatchcase(item, pattern) for item in DECLARED_ITEMS), pattern
    for shown_by in reason.get("shown_by", ()):
        path, _, test = shown_by.partition("::")
        assert f"def {test}(" in (ROOT / path).read_text()


@pytest.mark.slow
@pytest.mark.timeout(900)
def test_the_suite_covers_the_service_model_except_for_the_reasons(tmp_path: Path) -> None:
    """The suite runs in processes of its own, so that the result does not depend on other tests.

    Everything is compared in one test: if the suite fails, its output is printed once.
    """
    command = [sys.executable, "-m", "pytest", "-q", "-p", "tests.walk.recording", *SUITE]
    environment = {**os.environ, "WALK_RECORD": str(tmp_path)}
    run = subprocess.run(command, cwd=ROOT, env=environment, capture_output=True, text=True, check=False)
    assert run.returncode == 0, run.stdout
    require_soft_hsm()  # without it, the suite has left out its tests of key stores
    covered = {item for part in tmp_path.iterdir() for item in part.read_text().splitlines()}
    assert compare_with_reasons(covered) == {}
