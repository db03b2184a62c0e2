"""An operator's commands for keys, access, settings, backups and erasure, at two sizes that are ten times apart."""

import json
import resource
from collections.abc import Iterator
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Final

from benchmarks.client import send_requests
from benchmarks.features import Cost, compare_sizes
from benchmarks.report import Figure, Options
from benchmarks.service import make_root_signer
from tests.acceptance.domain_operator import DomainOperator, remove_delay_before_retirement
from tests.acceptance.service import Service, change_settings, run_keystead_command, running_keystead

SIZES: Final = (130, 1_300)


def measure(options: Options) -> list[Figure]:
    """Return the CPU time of each command, without that of the services. The ratio is to the smaller size."""
    del options
    small, large = ([*_measure_commands(size)] for size in SIZES)
    return compare_sizes(SIZES, small, large)


def _measure_commands(size: int) -> Iterator[Cost]:
    with TemporaryDirectory(prefix="keystead-") as folder:
        data = Path(folder, "keystead-data")
        with running_keystead(data):
            pass
        remove_delay_before_retirement(data)
        with running_keystead(data) as service:
            DomainOperator(service).set_min_retirement_time(0)
            _create_named_keys(service, size)
            for name, line in _list_steps(service):
                before = _read_seconds_of_ended_commands()
                _run(service, line)
                yield Cost(f"{name}, with {{}} keys", (_read_seconds_of_ended_commands() - before) * 1000)


def _read_seconds_of_ended_commands() -> float:
    return sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2])


def _list_steps(service: Service) -> Iterator[tuple[str, str]]:
    """Yield the name and the line of each command. What lies between them is not measured."""
    yield "--help", "--help"
    yield "key create --if-missing, repeated", "key create tenant/0 --if-missing"
    yield "key rotate --all", "key rotate --all"
    grant = "access grant shop --key tenant/* --job encrypt --output shop.profile"
    yield "access grant", grant
    yield "access grant, repeated", grant
    yield "access revoke", "access revoke shop"
    (service.data.parent / "target").mkdir()
    yield "backup setup", "backup setup --to target --recovery-key recovery.key"
    yield "host show", "host show"
    change_settings(service.data, overrides={"coordinator": {"rotation_settle": 1}})
    yield "host apply", "host apply --yes"
    yield "backup drill --delete-old-copies", "backup drill --recovery-key recovery.key --delete-old-copies --yes"
    yield "restore", "restore --from target --recovery-key recovery.key --data restored"
    _run(service, "key allow tenant/1 shred")
    key_id = json.loads(_run(service, "key shred tenant/1 --yes --json"))["id"]
    yield "shred finish", "shred finish --yes"
    _run(service, f"shred receipt {key_id} --output receipt")
    yield "shred verify --statement", "shred verify receipt --statement statement.txt"


def _create_named_keys(service: Service, count: int) -> None:
    signer = make_root_signer(service)
    requests = [{"NewKeyName": f"tenant/{number}"} for number in range(count)]
    send_requests(signer.port, signer.sign_requests("Keystead.CreateKey", requests), decode=bytes)


def _run(service: Service, line: str) -> str:
    finished = run_keystead_command(*line.split(), cwd=service.data.parent)
    if finished.returncode:
        raise RuntimeError(f"keystead {line} failed: {finished.stderr}")
    return finished.stdout
