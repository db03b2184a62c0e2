"""A disk dies under Compose: what the backups and the audit archive bring back, and what the alerts said before."""

import json
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from tests.acceptance.probes import wait_until
from tests.acceptance.service import REPOSITORY
from tests.cluster.control_plane import run_background_process
from tests.containers.engine import Engine
from tests.containers.operating import (
    CD_COMMAND,
    PAGE,
    decrypt,
    encrypt,
    mount_disks,
    pass_check,
    read_commands,
    read_next_steps,
    require_only_guarded_secrets,
    set_up_backups,
    start,
    type_section,
)
from tests.hosts import pages
from tests.life.story import retry_slowly

pytestmark = [pytest.mark.slow, pytest.mark.timeout(1_800)]

VARIABLES = "KEYSTEAD_REGION=eu-west-1 KEYSTEAD_PUBLIC_NAME=keys.example KEYSTEAD_PORT=8443"
DESTROY_COMMANDS = ("docker compose kill", "docker compose --profile '*' down --volumes", "rm -f .env")
LIST_NETWORKED_COMMAND = """docker compose ps --quiet | xargs docker inspect --format \\
    '{{if ne .HostConfig.NetworkMode "none"}}{{index .Config.Labels "com.docker.compose.service"}}{{end}}'"""
PROMETHEUS_CONFIGURATION = {
    "global": {"scrape_interval": "2s", "evaluation_interval": "2s"},
    "rule_files": [str(REPOSITORY / "deploy/prometheus/keystead.rules.yml")],
    "scrape_configs": [{"job_name": "keystead", "static_configs": [{"targets": ["127.0.0.1:9464"]}]}],
}


def follow_refusal(engine: Engine, command: str) -> None:
    """Run a command that is refused, and then the command at the end of its advice."""
    refused = engine.attempt(CD_COMMAND, command)
    assert refused.returncode, refused.stdout
    (step,) = [line.partition(": echo ")[2] for line in refused.stderr.splitlines() if ": echo " in line]
    engine.type(CD_COMMAND, f"echo {step}")


def test_a_new_key_and_its_event_survive_the_loss_of_all_volumes(engine: Engine) -> None:
    engine.type(CD_COMMAND, f"printf '%s\\n' {VARIABLES} > .env")
    start(engine)
    set_up_backups(engine)  # on disks that are mounted after the containers have started
    adding, restarting = read_commands("Archive the audit trails")
    assert f"next: {restarting}" in engine.type(CD_COMMAND, f"{adding} 2>&1")
    assert read_next_steps(engine)["production-audit-archive"] == restarting
    engine.type(CD_COMMAND, restarting, "docker compose up --detach --wait", "keystead backup now")
    assert "production-audit-archive" not in read_next_steps(engine)
    assert engine.type(CD_COMMAND, LIST_NETWORKED_COMMAND).split() == ["cryptography"]

    type_section(engine, PAGE, "Give an application a key")  # no full backup has these users, or the key
    engine.type(CD_COMMAND, "keystead access import orders-app.profile", "echo salaries > note")
    engine.type(CD_COMMAND, "keystead encrypt note --key orders --output note.enc --profile orders-app")
    retry_slowly(lambda: engine.type(CD_COMMAND, "keystead backup drill --recovery-key recovery.key"))
    retry_slowly(lambda: engine.type("zgrep --no-filename --quiet GenerateDataKey /mnt/archive/*/*.log.gz"))
    engine.type(CD_COMMAND, *DESTROY_COMMANDS)

    type_section(engine, PAGE, "Restore a backup")
    assert engine.type(CD_COMMAND, "keystead decrypt note.enc --profile orders-app") == "salaries"
    assert "https://keys.example:8443 (eu-west-1)" in engine.type(CD_COMMAND, "keystead status")
    assert "user/orders-app" in engine.type(
        CD_COMMAND, "(keystead audit show --archive /mnt/archive || test $? = 6) | grep GenerateDataKey"
    )
    assert "production-audit-archive" not in read_next_steps(engine)
    engine.type(CD_COMMAND, "cp --recursive operator saved-*/", "docker compose cp module-1:/var/lib/keystead saved-*/")
    require_only_guarded_secrets(engine, "*.profile", ".aws/*")


def test_a_start_after_a_restore_is_a_rehearsal_until_its_advice_is_followed(engine: Engine) -> None:
    start(engine)
    encrypt(engine)
    old = decrypt(engine)
    engine.type("mkdir -p ~/disks/srv", "mount -t tmpfs -o mode=755 none /media", "mkdir /media/backup")
    mount_disks(engine)
    engine.type("mount --bind /mnt/backup /media/backup")
    setup = "keystead backup setup --to /media/backup --recovery-key recovery.key"
    follow_refusal(engine, setup)
    engine.type(CD_COMMAND, setup, *DESTROY_COMMANDS)

    failing = "keystead restore --from /mnt/archive --recovery-key recovery.key --data /var/lib/keystead/incoming"
    assert engine.attempt(CD_COMMAND, failing).returncode
    refusal = engine.attempt(CD_COMMAND, "keystead init").stderr
    assert "did not succeed" in refusal
    engine.type(CD_COMMAND, refusal.rpartition("instead, run: ")[2].splitlines()[0])

    # From another directory, through a link, with files that are neither there nor in /mnt.
    elsewhere = ("ln -sf $PWD/keystead ~/disks/keystead", "key=$PWD/recovery.key", "cd ~/disks/srv")
    restoring = "../keystead restore --from /media/backup --recovery-key $key --data /var/lib/keystead/incoming"
    printed = engine.type(CD_COMMAND, *elsewhere, f"{restoring} 2>&1")
    starting = printed.rpartition("restored; next: ")[2].splitlines()[0]
    rehearsing = engine.attempt(CD_COMMAND, *elsewhere, f"{starting} 2>&1")
    assert decrypt(engine) == old
    assert len(engine.type("ls /mnt/backup | grep -v lost").split()) == 1
    engine.type(CD_COMMAND, *elsewhere, rehearsing.stdout.rpartition("rehearsal, run: ")[2].splitlines()[0])
    assert "proved" in engine.type(CD_COMMAND, "keystead backup now")


def test_a_bucket_gets_the_backups_once_the_network_is_allowed(engine: Engine, tmp_path: Path) -> None:
    start(engine)
    host = engine.type("docker network inspect bridge --format '{{(index .IPAM.Config 0).Gateway}}'") or "172.17.0.1"
    settings = f'endpoint = "http://{host}:9000"\naccess_key_id = "id"\nsecret_access_key = "secret"'
    engine.type(CD_COMMAND, f"echo '{settings}' > s3.toml")
    # The address belongs to the network namespace of this test.
    with run_background_process(tmp_path / "log", sys.executable, "-m", "moto.server", "-H", host, "-p", "9000"):
        wait_until(lambda: engine.attempt(f"curl --silent --fail -X PUT http://{host}:9000/backups").returncode == 0)
        allowing, setup = read_commands("To a bucket")
        follow_refusal(engine, setup)
        assert engine.type(CD_COMMAND, "cat .env") in allowing
        assert "proved" in engine.type(CD_COMMAND, setup)
        assert set(engine.type(CD_COMMAND, LIST_NETWORKED_COMMAND).split()) == {"cryptography", "coordinator", "audit"}
        encrypt(engine)
        old = decrypt(engine)
        retry_slowly(lambda: engine.type(CD_COMMAND, "keystead backup drill --recovery-key recovery.key"))
        engine.type(CD_COMMAND, "keystead backup list", *DESTROY_COMMANDS)

        source = pages.find_inline_code(PAGE, "Restore a backup", "--from s3")
        restoring, setting_up = pages.find_commands(PAGE, "Restore a backup", "incoming", "keystead init")
        restoring = pages.substitute(restoring, {"--from /mnt/backup": source})
        follow_refusal(engine, restoring)
        engine.type(CD_COMMAND, restoring, f"{setting_up} --take-over")
        assert "proved" in engine.type(CD_COMMAND, "keystead backup now")
        assert decrypt(engine) == old


@contextmanager
def run_prometheus(folder: Path) -> Iterator[None]:
    (folder / "prometheus.yml").write_text(json.dumps(PROMETHEUS_CONFIGURATION))
    with run_background_process(folder / "log", "prometheus", *(
        f"--config.file={folder}/prometheus.yml", f"--storage.tsdb.path={folder}", "--web.listen-address=127.0.0.1:9090"
    )):  # fmt: skip
        yield


def list_alerts(engine: Engine) -> list[tuple[str, str | None]] | None:
    """Return the alerts that fire or are about to, with their processes; None while Prometheus is starting."""
    answer = engine.attempt("curl --silent --fail http://127.0.0.1:9090/api/v1/alerts")
    if answer.returncode:
        return None
    labels = [alert["labels"] for alert in json.loads(answer.stdout)["data"]["alerts"]]
    # That forecast follows what other tests write to this machine's disk.
    return [(one["alertname"], one.get("process")) for one in labels if one["alertname"] != "KeysteadAuditDiskFull"]


def test_the_alerts_are_silent_until_a_service_that_was_started_is_down(engine: Engine, tmp_path: Path) -> None:
    engine.type(CD_COMMAND, "echo COMPOSE_PROFILES=metrics > .env")
    start(engine)
    set_up_backups(engine)
    pass_check(engine)
    encrypt(engine)
    engine.type(CD_COMMAND, "docker compose up --detach --wait events", "docker compose stop events")
    with run_prometheus(tmp_path):
        wait_until(lambda: ("KeysteadProcessDown", "events") in (list_alerts(engine) or ()))
        engine.type(CD_COMMAND, "docker compose down events", "docker compose restart")
        wait_until(lambda: list_alerts(engine) == [])
        assert 'keystead_up{process="audit"} 1.0' in engine.type("curl --silent --fail http://127.0.0.1:9464/metrics")
