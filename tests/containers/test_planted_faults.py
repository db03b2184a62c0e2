"""Some rows of ``tests/acceptance/faults/test_planted_faults.py`` under Compose."""

import pytest

from tests.acceptance.probes import wait_until
from tests.containers.engine import Engine
from tests.containers.operating import CD_COMMAND, read_next_steps, start

pytestmark = [pytest.mark.slow, pytest.mark.timeout(1_800)]


def follow_advice(engine: Engine, code: str) -> None:
    step = wait_until(lambda: read_next_steps(engine).get(code))
    engine.type(CD_COMMAND, step.rpartition(": ")[2])
    wait_until(lambda: code not in read_next_steps(engine))


def test_status_names_each_fault_with_a_step_that_works(engine: Engine) -> None:
    start(engine)
    usual = read_next_steps(engine).keys()
    assert usual.isdisjoint({"service-missing", "crashes-not-counted", "disk-unwritable"})

    engine.type(CD_COMMAND, "docker compose --profile events up --detach --wait", "docker compose stop events")
    follow_advice(engine, "service-missing")

    engine.type(CD_COMMAND, "docker compose kill --signal STOP events")
    follow_advice(engine, "service-hanging")

    change_mode = "docker compose exec module-1 python -c 'import os; os.chmod(\"/var/lib/keystead/module-1\", {})'"
    engine.type(CD_COMMAND, change_mode.format(0o500))
    wait_until(lambda: "disk-unwritable" in read_next_steps(engine))
    engine.type(CD_COMMAND, change_mode.format(0o700))

    engine.type(CD_COMMAND, "docker compose --profile events down", "docker compose up --detach --wait")
    wait_until(lambda: read_next_steps(engine).keys() <= usual)

    probe = "docker compose exec module-1 keystead health --config /etc/keystead/module-1.toml"
    for _ in range(3):
        engine.type(CD_COMMAND, "docker compose kill module-1", "docker compose start module-1")
        wait_until(lambda: engine.attempt(CD_COMMAND, probe).returncode == 0)
    assert "docker compose logs module-1" in read_next_steps(engine)["service-crashing"]
