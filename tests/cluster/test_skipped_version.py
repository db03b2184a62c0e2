"""The section of docs/reference/breaking-changes.md on migrations, typed into a cluster."""

import shutil
from pathlib import Path

import pytest

from tests.cluster import operating
from tests.cluster.cluster import run_cluster
from tests.cluster.images import LAST_RELEASE, Image, build_keystead_image
from tests.hosts import pages
from tests.release_files import unpack_program

pytestmark = [pytest.mark.slow, pytest.mark.xdist_group("cluster"), pytest.mark.timeout(3_600)]
OLD_RELEASE = LAST_RELEASE.with_name("3")


def test_an_older_version_is_refused_a_roll_and_migrates_when_the_chart_is_reinstalled(
    tmp_path: Path, images: dict[str, Image]
) -> None:
    unpack_program(OLD_RELEASE / "program.tar.xz", tmp_path / "program")
    old_image = build_keystead_image(tmp_path / "program" / "keystead")
    with run_cluster(tmp_path / "cluster", images | {"REGISTRY/keystead:OLD": old_image}) as cluster:
        shutil.unpack_archive(OLD_RELEASE / "chart.tar.xz", cluster.desk / "chart")
        unpack_program(OLD_RELEASE / "program.tar.xz", cluster.desk / "program")
        init, *applying, helm, _ = operating.read_section_commands("Run Keystead on Kubernetes")
        cluster.type(
            f"PYTHONPATH=$PWD/program {init}",
            *applying,
            pages.substitute(helm, {"deploy/helm": "chart", ":TAG": ":OLD"}),
            operating.DELETE_FIRST_FILES,
        )
        operating.encrypt(cluster)
        volumes = operating.list_volumes(cluster)

        printed = operating.check_upgrade(cluster)
        assert "only a backup from before it leads back" in printed
        assert "uninstall the chart" in printed
        rolling, *_, finishing = operating.read_rolling_commands()
        assert "only version 0.12 with a finished upgrade" in cluster.attempt(rolling).stderr
        assert set(operating.list_image_tags(cluster).values()) == {"OLD"}

        cluster.type(*pages.read_commands(pages.OLDER_VERSIONS, "Migrate on Kubernetes"), finishing)

        assert set(operating.list_image_tags(cluster).values()) == {"NEW"}
        assert operating.list_volumes(cluster).items() >= volumes.items()
        assert operating.decrypt(cluster) == operating.PLAINTEXT
