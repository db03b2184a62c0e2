"""A front end's findings are those of ``status`` and ``rotation status``."""

import re
from pathlib import Path

import pytest
from msgspec.structs import replace

from keystead import admin
from keystead.core import domain_findings
from keystead.core.backup.health import MAX_BACKUP_AGE_MS, BackupFault
from keystead.core.domain.state import DomainKeyStatus
from keystead.core.protocols.aws_json import extension
from tests.simulators.modules import ModuleDomain

WELL = extension.DescribeDomainResponse(
    domain_id="ab",
    domain_version=1,
    software_version="1",
    last_backup=extension.BackupOfDomain(taken_date=0),
    **{name: [] for name in ("hosts", "members", "domain_keys", "versions", "warnings", "findings", "not_checked")},
)
PENDING = extension.VersionOfDomain(
    domain_version=2, change="retire-domain-key", accepted_date=0, stage="ACCEPTED", awaited_members=["module-2"]
)


@pytest.fixture(scope="module")
def state():
    return ModuleDomain().install_domain_key().state


def build_rotation(stage, *obstacles, is_paused=False):
    counts = {"number": 1, "begun_date": 0, "rewrapped_keys": 0, "remaining_keys": 0}
    return extension.RotationOfDomain(
        stage=stage, cause="ORDER", is_paused=is_paused, obstacles=list(obstacles), **counts
    )


@pytest.mark.parametrize(
    ("changes", "messages"),
    [
        ({}, []),
        ({"rotation": build_rotation("RESEALED")}, ["the next step of the rotation is retire-domain-key"]),
        (
            {"rotation": build_rotation("RESEALED"), "versions": [PENDING]},
            ["a change of the domain waits for module-2"],
        ),
        (
            {"rotation": build_rotation("RETIRED", "wait", "a slot lags; next: drop it")},
            ["the old domain keys cannot be dropped, because a slot lags", "before the drop: wait"],
        ),
        ({"rotation": build_rotation("RESEALING", is_paused=True)}, ["the rotation of domain keys is paused"]),
        ({"rotation": build_rotation("ABORTED", is_paused=True)}, []),
    ],
)
def test_a_rotation_names_only_what_it_waits_for(state, changes, messages):
    findings = domain_findings.list_findings(replace(WELL, **changes), state, [], 0)
    assert [finding.message for finding in findings] == messages


def test_a_drop_is_advised_once_nothing_needs_the_old_key(state):
    old = replace(state.domain_keys[0], id=bytes(16), status=DomainKeyStatus.RETIRED)
    retired = replace(state, domain_keys=(old, *state.domain_keys))
    (finding,) = domain_findings.list_findings(replace(WELL, rotation=build_rotation("RETIRED")), retired, [], 0)
    assert finding.command == f"keystead domain request drop-domain-key {old.id.hex()}"


@pytest.mark.parametrize(
    ("faults", "backup", "codes"),
    [
        *(([fault], {}, [fault]) for fault in BackupFault if fault is not BackupFault.DRILL_FAILED),
        ([BackupFault.DRILL_FAILED], {}, ["drill-failed", "full-backup-overdue"]),
        ([], {}, ["full-backup-overdue"]),
        (None, {}, []),
        (None, {"is_restorable": False}, ["no-current-backup"]),
        (None, {"has_way_back": False}, ["no-current-backup"]),
    ],
)
def test_an_old_backup_is_judged_only_as_far_as_it_is_known(state, faults, backup, codes):
    domain = replace(WELL, last_backup=replace(WELL.last_backup, **backup))
    findings = domain_findings.list_findings(domain, state, faults, MAX_BACKUP_AGE_MS + 1)
    assert [finding.code for finding in findings] == codes
    assert ("automatic-backups" in [part.code for part in domain_findings.list_unchecked(domain, faults)]) == (
        faults is None
    )


def test_every_code_is_one_of_status():
    codes = re.findall(r'_build_finding\(\s*"([a-z-]+)"', Path(domain_findings.__file__).read_text())
    commands = "".join(path.read_text() for path in Path(admin.__file__).parent.rglob("*.py"))
    assert {code for code in (*codes, *BackupFault) if f'"{code}"' not in commands} == {"rotation-waiting"}
