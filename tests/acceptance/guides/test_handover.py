"""Follows the manual from the first operator to a team, and through the steps for an operator who leaves."""

import json
import shlex
import subprocess

import pytest
from botocore.exceptions import ClientError

from keystead.host.terminal import ExitStatus
from tests.acceptance.guides.transcripts import read_transcript_steps, run_in_one_shell
from tests.acceptance.incident import read_step
from tests.acceptance.probes import wait_until
from tests.acceptance.service import change_settings, run_keystead_command, running_keystead
from tests.hosts import pages

pytestmark = [pytest.mark.slow, pytest.mark.soak, pytest.mark.timeout(600)]
PAGE = "operators-and-quorums.md"


def test_a_team_goes_on_without_the_first_operator(tmp_path, other_disk):
    """Automatic rotation is turned on as its guide says. Only the waiting periods are shorter."""
    data = tmp_path / "keystead-data"

    def type_commands(*commands):
        return [line for output in run_in_one_shell(list(commands), tmp_path) for line in output]

    def run(command):
        return run_keystead_command(*shlex.split(command), cwd=tmp_path)

    with running_keystead(data):
        pass
    (setting,) = pages.find_commands("rotate-domain-keys.md", "Rotate automatically", "rotation_age")
    file = tmp_path / pages.find_inline_code("rotate-domain-keys.md", "Rotate automatically", "keystead-data/")
    file.write_text(f"{setting}\n{file.read_text()}")
    change_settings(data, overrides={"coordinator": {"rotation_settle": 5}})

    with running_keystead(data) as service:
        old_root, old_key_id = service.create_client(), service.environment["AWS_ACCESS_KEY_ID"]
        type_commands(
            "keystead domain request --sign-with keystead-data/operator/operator_key change-parameters --retirement 1s",
            f"ln -s {other_disk} backups && keystead backup setup --to backups --recovery-key recovery.key",
            "keystead principal put user/first",
            'eval "$(keystead env)" && keystead key create payroll',
            "echo salaries | keystead encrypt --key payroll --output sealed",
            *(command.removeprefix(".venv/bin/") for command, _ in read_transcript_steps(f"docs/how-to/{PAGE}")),
        )
        subprocess.run(["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", tmp_path / "cy"], check=True)
        steps = [*read_step("1."), *read_step("3.")[:2], *read_step("4."), *read_step("6."), *read_step("8.")[:2]]
        values = {
            "NAME": "first",
            "OLD_KEY_ID": old_key_id,
            "--sign-with operator_key --sign-with cy": "--sign-with operator_key",
            "--sign-with cy": "--sign-with cy --sign-with ada",
            "--sign-with operator_key": "--sign-with ada --sign-with ben",
            "begin --key operator_key": "begin --key ada",
            "--retired-keys --key operator_key": "--retired-keys --yes --key ada --key ben",
        }
        (data / "credentials").unlink()
        checklist = pages.substitute("\n".join(steps), values)
        assert type_commands(checklist, "keystead status --check")[-1] == "check passed"

        assert type_commands('eval "$(keystead env)" && keystead decrypt sealed') == ["salaries"]
        with pytest.raises(ClientError, match="UnrecognizedClient"):
            old_root.list_keys()
        assert run("backup drill --recovery-key recovery.key").returncode != ExitStatus.DONE
        assert len(json.loads(run("domain show --json").stdout)["state"]["domain keys"]) == 1
        assert "name your key with --key" in run("rotation begin").stderr
        for command in ("status", "rotation status"):
            assert "automatic rotation is on: every 30 d, next due" in run(command).stdout

        assert "the first operator's" not in run("domain request --output key.request add-domain-key").stderr
        type_commands(
            "keystead operator sign key.request --key cy", "keystead domain install key.request key.request.sig"
        )
        wait_until(lambda: len(json.loads(run("domain show --json").stdout)["state"]["domain keys"]) == 2)
