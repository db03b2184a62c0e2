"""The everyday jobs under Compose, and what else happens to a host with Docker."""

import subprocess
from functools import partial

import pytest

from tests.acceptance.network import Namespace
from tests.containers.engine import Engine
from tests.containers.operating import (
    CD_COMMAND,
    PAGE,
    pass_check,
    read_commands,
    read_next_steps,
    set_up_backups,
    start,
    type_section,
)
from tests.hosts import pages
from tests.life.everyday_jobs import Operator, run_everyday_jobs, shorten_retirement

pytestmark = [pytest.mark.slow, pytest.mark.timeout(1_800)]

HOST_ADDRESS = "10.77.0.1"
USE_KEY_COMMAND = (
    "AWS_CONFIG_FILE=orders-app.profile aws --profile orders-app "
    "kms generate-data-key --key-id alias/orders --key-spec AES_256"
)


def connect_other_computer(engine: Engine) -> Namespace:
    other = Namespace()
    # The engine's shell has processes of its own, and so cannot see that path.
    subprocess.run(
        ["ip", "link", "add", "lan", "type", "veth", "peer", "name", "eth0", "netns", other.path], check=True
    )
    engine.type(f"ip address add {HOST_ADDRESS}/24 dev lan", "ip link set lan up")
    other.run("ip", "address", "add", "10.77.0.2/24", "dev", "eth0")
    other.run("ip", "link", "set", "eth0", "up")
    return other


def test_the_everyday_jobs_work_on_another_port_and_after_a_prune(engine: Engine) -> None:
    engine.type(CD_COMMAND, "printf '%s\\n' KEYSTEAD_PORT=443 KEYSTEAD_IDENTITY_PORT=17690 > .env")
    start(engine)
    volumes = engine.type("docker volume ls --quiet --filter name=keystead")
    # "docker system prune" would also delete the build cache, which the other tests need.
    engine.type(*(f"docker {kind} prune --force" for kind in ("container", "network", "volume")))
    assert engine.type("docker volume ls --quiet --filter name=keystead") == volumes
    reading = """docker compose exec module-1 python -c 'import os; os.stat("/held/operator")'"""
    assert "PermissionError" in engine.attempt(CD_COMMAND, reading).stderr

    set_up_backups(engine)
    pass_check(engine)
    # Without the script on the path, clients are those of the host.
    shell = partial(engine.attempt, "cd checkout/deploy/container")
    operator = Operator(shell, keystead="./keystead", drill="backup drill --recovery-key /dev/stdin < ~/disks/safe.key")
    shorten_retirement(operator)
    run_everyday_jobs(operator)

    engine.type(CD_COMMAND, "docker compose --profile identity up --detach --wait", "keystead status --check")
    operator.run("access grant viewer --job view")
    assert "https://localhost:17690" in operator.run_shell("grep https:// viewer.profile")
    removing = pages.find_inline_code("identity-service.md", "In containers", "docker compose rm")
    engine.type(CD_COMMAND, removing)
    assert "identity-service-failing" in read_next_steps(engine)
    forgetting = pages.find_inline_code("identity-service.md", "In containers", "docker compose run")
    engine.type(CD_COMMAND, forgetting, "keystead status --check")


def test_another_computer_is_served_also_after_a_restore_without_containers(engine: Engine) -> None:
    other = connect_other_computer(engine)
    start(engine)
    with other.enter():
        assert "refused" in engine.attempt(f": < /dev/tcp/{HOST_ADDRESS}/7600").stderr
    serving = [line.replace("keys.example", HOST_ADDRESS) for line in read_commands("Serve other computers")]
    granting, importing, *using = read_commands("Give an application a key")
    printed = engine.type(CD_COMMAND, "exec 2>&1", granting, importing, *serving, *using)
    assert f"clients must now use https://{HOST_ADDRESS}:7600" in printed
    assert "a path in this container" not in printed
    granting = "access grant other --key orders --output /operator/other.profile 2>&1"
    assert "a path in this container" in engine.type(CD_COMMAND, f"keystead {granting}")
    with other.enter():
        engine.type(CD_COMMAND, USE_KEY_COMMAND)

    set_up_backups(engine)
    engine.type(CD_COMMAND, "docker compose down", "rm .env")
    type_section(engine, PAGE, "Restore a backup")
    engine.type(CD_COMMAND, "ls saved-*/{operator/operator_key,keystead/module-1/pin,database/PG_VERSION}")
    with other.enter():
        engine.type(CD_COMMAND, USE_KEY_COMMAND)
    assert f"https://{HOST_ADDRESS}:7600" in engine.type(CD_COMMAND, "keystead host endpoint")
