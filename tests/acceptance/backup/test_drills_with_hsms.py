"""A drill opens every key with an HSM, on the host and without it, and changes nothing in the HSM. With SoftHSM."""

import json
import os
import subprocess
from pathlib import Path

import pytest

from keystead.host.terminal import ExitStatus
from tests.acceptance.service import run_keystead_command, running_keystead
from tests.forking.programs import get_keystead_command
from tests.simulators.soft_hsm import LIBRARY, PASSWORD, make_tokens

pytestmark = [pytest.mark.slow, pytest.mark.timeout(300)]


class Site:
    """Two tokens for the modules, a third one, and a backup target."""

    def __init__(self, folder: Path, *, domain_keys: bool) -> None:
        self.folder, self.data = folder, folder / "data"
        self.environment = make_tokens(folder, "first", "second", "other")
        (folder / "pin").write_text(PASSWORD)
        (folder / "target").mkdir()
        for token in ("first", "second", "other"):
            settings = f'library = "{LIBRARY}"\ntoken = "{token}"\npin_file = "pin"\n'
            (folder / f"{token}.toml").write_text(f"{settings}domain_keys = {json.dumps(domain_keys)}\n")

    def drill(self, token: str, *options: str, status: int = 0) -> subprocess.CompletedProcess[str]:
        """Run a drill, and check that it leaves the objects of all tokens as they were."""
        words = ("backup", "drill", "--from", "target", "--recovery-key", "recovery.key", "--device", f"{token}.toml")
        before = self.read_objects()
        result = subprocess.run(
            [*get_keystead_command(), *words, *options],
            env={**os.environ, **self.environment},
            cwd=self.folder,
            capture_output=True,
            text=True,
            check=False,
        )
        assert result.returncode == status, result.stderr
        assert self.read_objects() == before
        return result

    def read_objects(self) -> dict[Path, bytes]:
        """Return the stored keys. SoftHSM rewrites ``token.object`` at each login."""
        return {path: path.read_bytes() for path in self.folder.glob("tokens/*/*-*.object")}


def read_status(site: Site, *options: str) -> str:
    return run_keystead_command("status", *options, "--data", str(site.data)).stdout


@pytest.mark.parametrize("domain_keys", [False, pytest.param(True, marks=pytest.mark.soak)])
def test_a_drill_opens_every_key_with_either_hsm(tmp_path: Path, other_disk: Path, *, domain_keys: bool) -> None:
    site = Site(tmp_path, domain_keys=domain_keys)
    (tmp_path / "target").rmdir()
    (tmp_path / "target").symlink_to(other_disk)
    devices = ("--device", str(tmp_path / "first.toml"), "--device", str(tmp_path / "second.toml"))
    with running_keystead(site.data, *devices, environment=site.environment) as service:
        kms = service.create_client()
        kms.create_key()
        kms.create_key(**{"Origin": "AWS_CLOUDHSM", "CustomKeyStoreId": "hsm"} if domain_keys else {})
        setup = ("backup", "setup", "--to", "target", "--recovery-key", "recovery.key", "--data", "data")
        run_keystead_command(*setup, cwd=tmp_path).check_returncode()
        without_hsm = run_keystead_command("backup", "drill", *setup[4:], cwd=tmp_path)
        assert without_hsm.returncode == ExitStatus.WAITING
        assert "- no drill has opened the backups with the HSM" in read_status(site, "--check")
        assert "with the backup and the member module-1 (keys: 2)" in site.drill("first", "--data", "data").stdout
        assert read_status(site, "--check") == "check passed\n"
        status = read_status(site)
        assert "its PIN; last tried" in status
        assert "no drill" not in status

    report = json.loads(site.drill("second", "--json").stdout)
    assert (report["proof"], report["opened_with"], report["opened_keys"]) == ("proved", "module-2", 2)
    assert "has the secret of no member" in site.drill("other", status=ExitStatus.FAILED).stderr

    (tmp_path / "pin").write_text(f"{PASSWORD} \n")
    assert "it has a stray space" in site.drill("first", status=ExitStatus.FAILED).stderr
    assert "so it is not tried again" in site.drill("first", status=ExitStatus.FAILED).stderr
    (tmp_path / "second.toml.state").symlink_to("missing")  # no refusal can be recorded there
    assert "each drill risks a lockout" in site.drill("second", status=ExitStatus.FAILED).stderr
