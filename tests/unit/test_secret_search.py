"""The search that follows each guide's test finds what it is meant to find."""

import base64
from pathlib import Path
from types import SimpleNamespace

import pytest

from keystead.primitives.openssh import OperatorKey
from keystead.primitives.randomness import SystemRandomness
from tests.cluster.cluster import Cluster
from tests.secret_search import Traces, require_no_stray_secrets

SECRET = b"wJalrXUtnFEMI/K7MDENG/bPxRfiCYEXAMPLEKEY"
PROFILE = {"app.profile": b"aws_secret_access_key = " + SECRET}


def test_a_guarded_file_that_git_ignores_may_have_a_secret() -> None:
    require_no_stray_secrets(PROFILE | {"notes": b"nothing"}, {"grant": "wrote app.profile"}, guarded=["*.profile"])


@pytest.mark.parametrize("spelling", [SECRET, SECRET.hex().encode(), base64.b64encode(SECRET)])
def test_a_secret_is_found_in_an_output_and_in_another_file(spelling: bytes) -> None:
    with pytest.raises(AssertionError, match=r"printed: up\n *not guarded: log"):
        require_no_stray_secrets(PROFILE | {"log": spelling}, {"up": spelling}, guarded=["*.profile"])


def test_git_must_not_stage_a_guarded_file() -> None:
    files = {"keys/mine": OperatorKey.generate(SystemRandomness(), "ada").dump()}
    with pytest.raises(AssertionError, match="staged by git: keys/mine"):
        require_no_stray_secrets(files, {}, guarded=["keys/*"])
    require_no_stray_secrets(files | {"keys/.gitignore": b"*\n"}, {}, guarded=["keys/*"])


def test_a_cluster_is_searched_for_the_root_secrets_on_its_volumes(tmp_path: Path) -> None:
    root_secret, log = SystemRandomness().generate_bytes(32), tmp_path / "module.log"
    for folder in ("desk", "disks/volume"):
        (tmp_path / folder).mkdir(parents=True)
    (tmp_path / "disks/volume/root-slot-1").write_bytes(root_secret)
    (tmp_path / "desk/credentials").write_bytes(PROFILE["app.profile"])
    nodes = SimpleNamespace(disks=tmp_path / "disks", list_log_files=lambda: [log])
    cluster = Cluster(nodes, tmp_path / "desk", tmp_path, {}, "", None)
    cluster.search_for_secrets()
    log.write_text(root_secret.hex())
    with pytest.raises(AssertionError, match=r"printed: .*module\.log"):
        cluster.search_for_secrets()


def test_a_secret_that_one_command_may_print_is_found_in_the_output_of_another() -> None:
    traces = Traces()
    traces.add_output("keystead principal key root", PROFILE["app.profile"].decode())
    traces.search(is_checkout=False)
    traces.add_output("keystead status", SECRET.decode())
    with pytest.raises(AssertionError, match=r"printed: .*keystead status"):
        traces.search(is_checkout=False)
