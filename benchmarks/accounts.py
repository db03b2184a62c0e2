"""The commands that read much of an account. With 100,000 keys, it is at its quotas of keys, users and roles."""

import os
import time
from collections.abc import Iterator
from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Final

import msgspec
import psutil

from benchmarks.client import send_requests
from benchmarks.commands import Cost, measure_cost
from benchmarks.report import Figure, Options
from benchmarks.service import make_root_signer
from keystead.admin.iam.principals import lock_identity_store
from keystead.core.identities.access_jobs import Scope, replace_access
from keystead.core.identities.principals import Identity
from tests.acceptance.service import Service, running_keystead

_KEYS_AT_QUOTA: Final = 100_000
_KEYS_PER_ROLE: Final = 100
_USERS_PER_ROLE: Final = 5
_FEW_KEYS: Final = 100
_KEYS_PER_BATCH: Final = 10_000
_CONNECTIONS: Final = 8
"""More simultaneous requests of one account can be throttled on a busy host."""
_DATA: Final = ("--data", "data")
_RECOVERY: Final = ("--from", "target", "--recovery-key", "recovery.key")


def measure(options: Options) -> list[Figure]:
    """Return the CPU time and the peak memory of each command. All keys are real, and each has a name."""
    with TemporaryDirectory(prefix="keystead-") as name:
        return list(measure_in(Path(name), options.keys))


def measure_in(folder: Path, key_count: int) -> Iterator[Figure]:
    """Yield the figures of a new installation in an empty folder."""
    with running_keystead(folder / "data", "--most-keys", str(key_count + _FEW_KEYS)) as service:
        keys = _create_named_keys(service, 0, _FEW_KEYS)
        few = _measure_one_principal(service)
        keys += _create_named_keys(service, _FEW_KEYS, key_count - _FEW_KEYS)
        for job, seconds in _measure_one_principal(service).items():
            name = f"{job}, with the services' work"
            yield Figure(name=name, value=seconds, unit="s of CPU", ratio=seconds / few[job], goal="as with 100 keys")
        listing = measure_cost(folder, "key", "list", "--csv", environment=os.environ | service.environment)
        yield from _report("key list --csv", listing, memory_goal="150 MiB")

        add_principals(service.data, keys[: min(key_count, _KEYS_AT_QUOTA)])
        who = measure_cost(folder, "access", "who", keys[0], *_DATA)
        yield from _report("access who", who, memory_goal="300 MiB", time_goal="20 s")
        revoke = measure_cost(folder, "access", "revoke", "user/user-0", *_DATA, status=6)  # the roles still trust it
        yield from _report("access revoke of a user whom every role trusts", revoke, memory_goal="200 MiB")

        measure_cost(folder, "backup", "keygen", "--recovery-key", "recovery.key", "--output", "writer")
        (folder / "files").mkdir()
        proved = ("--to", "files", "--with-root-slots", "--encrypt-with", "writer")
        yield from _report("backup to a file, proved", measure_cost(folder, "backup", *proved, *_DATA))
        (folder / "target").mkdir()
        measure_cost(folder, "backup", "setup", "--to", "target", "--recovery-key", "recovery.key", *_DATA)
    yield from _report("restore", measure_cost(folder, "restore", *_RECOVERY, "--data", "restored"))
    yield from _report("drill", measure_cost(folder, "backup", "drill", *_RECOVERY, *_DATA))


def _report(job: str, cost: Cost, memory_goal: str = "", time_goal: str = "") -> Iterator[Figure]:
    yield Figure(name=f"{job}: CPU time", value=cost.cpu_seconds, unit="s", goal=time_goal)
    yield Figure(name=f"{job}: peak memory", value=cost.peak_mib, unit="MiB", goal=memory_goal)


def _create_named_keys(service: Service, first: int, count: int) -> list[str]:
    """Return the ARNs of new keys, which have the names ``key-FIRST`` and so on."""
    signer = make_root_signer(service)
    arns: list[str] = []
    send = partial(send_requests, signer.port, connections=_CONNECTIONS)
    while len(arns) < count:  # in batches, because signatures expire
        batch_size = min(_KEYS_PER_BATCH, count - len(arns))
        responses = send(signer.sign_requests("CreateKey", [{}] * batch_size))
        created = [response["KeyMetadata"]["Arn"] for response in responses]
        numbered = enumerate(created, first + len(arns))
        aliases = [{"AliasName": f"alias/key-{number}", "TargetKeyId": arn} for number, arn in numbered]
        send(signer.sign_requests("CreateAlias", aliases), decode=bytes)
        arns += created
    return arns


def _measure_one_principal(service: Service) -> dict[str, float]:
    """Return the CPU seconds of the command, and of the front end, which would be the one to read other keys."""
    folder, front_end = service.data.parent, service.find_process("cryptography")
    measure_cost(folder, "access", "grant", "role/billing", "--key", "key-0", *_DATA)
    jobs = {
        "access list NAME": ("list", "role/billing"),
        "access revoke of one key": ("revoke", "role/billing", "--key", "key-0"),
    }
    seconds = {}
    for job, words in jobs.items():
        before = _read_cpu_seconds(front_end)
        own_seconds = measure_cost(folder, "access", *words, *_DATA).cpu_seconds
        seconds[job] = own_seconds + _read_cpu_seconds(front_end) - before
    return seconds


def _read_cpu_seconds(process: psutil.Process) -> float:
    times = process.cpu_times()
    return times.user + times.system


def add_principals(data: Path, keys: list[str]) -> None:
    """Add users that each have a key, and roles that may use the first key and trust the first user and two others."""
    role_count, now = len(keys) // _KEYS_PER_ROLE, time.time_ns() // 1_000_000
    with lock_identity_store(data, "put") as credentials:
        start = f"arn:aws:iam::{credentials.identities[0].account}"
        users, roles = [], []
        for number in range(role_count * _USERS_PER_ROLE):
            user = Identity(f"{start}:user/user-{number}", credentials.generate_id("AIDA"), created=now)
            users.append(replace_access(user, {Scope(keys[number]): ["encrypt", "decrypt"]}))
        for number in range(role_count):
            trusted = [users[index].unique_id for index in (0, 2 * number + 1, 2 * number + 2)]
            statement = {"Effect": "Allow", "Action": "sts:AssumeRole", "Principal": {"AWS": trusted}}
            trust = msgspec.json.encode({"Statement": statement}).decode()
            role = Identity(f"{start}:role/role-{number}", credentials.generate_id("AROA"), trust=trust, created=now)
            roles.append(replace_access(role, {Scope(keys[0]): ["decrypt"]}))
        credentials.replace_identities((*credentials.identities, *users, *roles))
