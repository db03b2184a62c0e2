"""The section of docs/how-to/upgrade.md on skipping versions, typed into a cluster."""

import shutil
from pathlib import Path

import pytest

from tests.cluster import operating
from tests.cluster.cluster import run_cluster
from tests.cluster.images import LAST_RELEASE, Image, build_keystead_image
from tests.hosts import pages

pytestmark = [pytest.mark.slow, pytest.mark.xdist_group("cluster"), pytest.mark.timeout(3_600)]
OLD_RELEASE = LAST_RELEASE.with_name("3")


def test_a_reinstalled_chart_skips_a_version_and_keeps_the_keys(tmp_path: Path, images: dict[str, Image]) -> None:
    shutil.unpack_archive(OLD_RELEASE / "program.tar.xz", tmp_path / "program")
    old_image = build_keystead_image(tmp_path / "program" / "keystead")
    with run_cluster(tmp_path / "cluster", images | {"REGISTRY/keystead:OLD": old_image}) as cluster:
        for name in ("chart", "program"):
            shutil.unpack_archive(OLD_RELEASE / f"{name}.tar.xz", cluster.desk / name)
        init, *applying, helm, _ = operating.read_section_commands("Run Keystead on Kubernetes")
        cluster.type(
            f"PYTHONPATH=$PWD/program {init}",
            *applying,
            pages.substitute(helm, {"deploy/helm": "chart", ":TAG": ":OLD"}),
            operating.DELETE_FIRST_FILES,
        )
        operating.encrypt(cluster)
        volumes = operating.list_volumes(cluster)

        cluster.type(*pages.read_commands("upgrade.md", "Skip versions on Kubernetes"))
        cluster.type(operating.read_section_commands("Upgrade")[-1])

        assert set(operating.list_image_tags(cluster).values()) == {"NEW"}
        assert operating.list_volumes(cluster).items() >= volumes.items()
        assert operating.decrypt(cluster) == operating.PLAINTEXT
