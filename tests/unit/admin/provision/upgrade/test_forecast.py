"""What ``keystead upgrade status`` foresees, and its next step, in each layout."""

import re

import pytest

from keystead.admin.provision.upgrade.cluster_upgrade import FLOOR_ANNOTATION
from keystead.admin.provision.upgrade.forecast import UpgradeFacts, advise_restart, forecast_restart
from keystead.core.format_level import MIN_WRITTEN_FORMAT_LEVEL
from keystead.host.advice import Selection, select_installation
from keystead.host.layout import ComposeLayout, KubernetesLayout, SystemdLayout, UpLayout
from tests.acceptance.service import REPOSITORY
from tests.hosts import pages

LAYOUTS = [UpLayout(), SystemdLayout(), ComposeLayout(), KubernetesLayout()]


def forecast(layout, level, **others):
    """Return the next step of each finding, and under "next" that of the upgrade."""
    facts = UpgradeFacts(**{"level": level, "running_level": level, "old_program": ("old",)} | others)
    with select_installation(Selection(layout=layout)):
        return {finding.code: finding.next_step for finding in forecast_restart(facts)} | {
            "next": advise_restart(facts)
        }


@pytest.mark.parametrize("layout", LAYOUTS, ids=lambda layout: layout.name)
def test_only_a_migration_of_postgresql_needs_a_backup(layout):
    assert forecast(layout, 12, uses_postgresql=True).keys() == {"next"}
    assert forecast(layout, 11).keys() == {"migration-needed", "next"}
    assert "its own manual" in forecast(layout, 11, uses_postgresql=True)["backup-needed"]
    steps = forecast(layout, 11, uses_postgresql=True, has_automatic_backups=True)
    assert steps["backup-needed"].endswith("while its services run: old backup now")


def test_root_secrets_in_memory_survive_only_a_roll():
    in_memory = {"memory_modules": ("module-3",)}
    assert forecast(SystemdLayout(), 12, **in_memory) == {"next": "keystead upgrade host"}
    steps = forecast(SystemdLayout(), 11, **in_memory)
    assert steps["next"] == steps["root-secrets-in-memory"]
    assert steps["next"].startswith("do not stop the services. Roll to 0.12 first")
    assert forecast(SystemdLayout(), 11, running_level=12, **in_memory)["next"].endswith("old upgrade finish")
    assert "roll to 0.12 first" in forecast(UpLayout(), 11, **in_memory)["root-secrets-in-memory"]
    assert "root-secrets-in-memory" in forecast(UpLayout(), 12, **in_memory)
    assert "root-secrets-in-memory" not in forecast(UpLayout(), 12, has_old_services=False, **in_memory)


def test_the_commands_for_compose_are_those_of_the_guide():
    assert forecast(ComposeLayout(), 12)["next"] in pages.read_commands("upgrade.md", "With Compose")
    assert forecast(ComposeLayout(), 11)["next"] == " && ".join(
        pages.read_commands(pages.OLDER_VERSIONS, "Migrate with Compose")
    )


def test_the_guide_explains_every_code():
    sources = "".join(path.read_text() for path in (REPOSITORY / "src/keystead/admin/provision/upgrade").glob("*.py"))
    codes = {"machine-changed", *re.findall(r'UpgradeFinding\("([a-z-]+)"', sources)}
    rows = re.findall(r"^\| (`.*`) \| [A-Z]", pages.read_section("upgrade.md", "What you will see"), re.MULTILINE)
    assert set(re.findall(r"[a-z-]+", " ".join(rows))) == codes


def test_the_chart_writes_and_requires_the_floor():
    templates = REPOSITORY / "deploy/helm/keystead/templates"
    assert f'{{{FLOOR_ANNOTATION}: "{MIN_WRITTEN_FORMAT_LEVEL}"}}' in (templates / "_workloads.tpl").read_text()
    assert (
        f'"{FLOOR_ANNOTATION}" "0" . | atoi) {MIN_WRITTEN_FORMAT_LEVEL} ' in (templates / "refusals.yaml").read_text()
    )
