"""The routine works as printed: its commands, and those of its timers."""

import re
import subprocess
from pathlib import Path

import pytest

from tests.acceptance.guides.transcripts import read_transcript_steps, run_transcript
from tests.acceptance.probes import wait_until
from tests.acceptance.service import change_settings, run_keystead_command, running_keystead
from tests.hosts import pages
from tests.programs import require_program

PAGE = "docs/how-to/routine.md"
TIMERS_HEADING = "2. Let timers run them"
PREPARATION = (
    "keystead domain request --sign-with keystead-data/operator/operator_key change-parameters --retirement 1s",
    "keystead key create orders",
    "keystead backup setup --to {target} --recovery-key recovery.key",
    "keystead backup drill --recovery-key recovery.key",
    "mkdir run && mv recovery.key {safe}",
)


def read_units() -> dict[str, str]:
    (listing,) = pages.read_listings(PAGE, TIMERS_HEADING, "ini")
    _, *parts = re.split(r"^; /etc/systemd/system/(.+)\n", listing, flags=re.MULTILINE)
    return dict(zip(parts[::2], parts[1::2], strict=True))


def adapt_to_trial(command: str, safe: Path) -> str:
    """Act on this computer, take the recovery key from the safe, and answer the question."""
    if "backup drill" in command:
        command = f"cp {safe}/recovery.key run && {command}"
    local = command.replace(" --via root@keys.example", "").replace(" /run/", " run/")
    local = local.replace("--key operator_key", "--key keystead-data/operator/operator_key")
    return local.replace("shred finish", "shred finish --yes")


def test_systemd_understands_the_units_and_the_page_enables_each_timer(tmp_path: Path) -> None:
    units = read_units()
    for name, text in units.items():
        (tmp_path / name).write_text(re.sub(r"^(Exec\w+)=\S+", r"\1=/bin/true", text, flags=re.MULTILINE))
    command = [require_program("systemd-analyze", "systemd"), "verify", "--man=no", *map(str, tmp_path.iterdir())]
    verified = subprocess.run(command, capture_output=True, text=True, check=False)
    assert ([line for line in verified.stderr.splitlines() if "-keystead" in line], verified.returncode) == ([], 0)
    (enabling,) = pages.read_commands(PAGE, TIMERS_HEADING)
    assert enabling.split()[3:] == [name for name in units if name.endswith(".timer")]


def test_the_timers_run_the_checks_of_the_first_step() -> None:
    timed = re.findall(r"^ExecStart=/usr/local/bin/(.+)", "".join(read_units().values()), re.MULTILINE)
    assert timed == [command for command, _ in read_transcript_steps(PAGE, only="1. Run the checks by hand")]


@pytest.mark.slow
@pytest.mark.timeout(300)
def test_the_routine_prints_what_it_shows(tmp_path: Path, other_disk: Path, tmp_path_factory) -> None:
    data, safe = tmp_path / "keystead-data", tmp_path_factory.mktemp("safe")
    with running_keystead(data):
        pass
    change_settings(data, overrides={"coordinator": {"rotation_settle": 5}})
    preparation = [(command.format(target=other_disk, safe=safe), []) for command in PREPARATION]
    steps = [(adapt_to_trial(command, safe), shown) for command, shown in read_transcript_steps(PAGE)]
    with running_keystead(data):
        run_transcript(preparation, tmp_path)
        # A new installation has no period that all trails have signed, until its modules first sign.
        wait_until(lambda: "verdict: intact" in run_keystead_command("audit", "verify", "--data", str(data)).stdout)
        run_transcript(steps, tmp_path)
