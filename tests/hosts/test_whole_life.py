"""The story of ``tests/life``, under systemd."""

import pytest

from tests.life.story import run_story
from tests.life.systemd_layout import SystemdLayout

pytestmark = [pytest.mark.slow, pytest.mark.timeout(3_600)]


def test_a_new_installation_keeps_its_keys_and_clients(site, tmp_path):
    run_story(SystemdLayout(site, tmp_path, None))


def test_an_upgraded_installation_keeps_its_keys_and_clients(site, release_image, tmp_path):
    run_story(SystemdLayout(site, tmp_path, release_image))
