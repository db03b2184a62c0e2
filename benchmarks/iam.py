"""Encrypt's latency while an account at its quota is being changed, beside the same load without changes."""

import threading
import time
from collections import defaultdict
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, nullcontext
from operator import truediv
from statistics import median
from typing import Final

import boto3
import msgspec

from benchmarks.load import CONNECTIONS, apply_load
from benchmarks.path import make_encrypt_bodies
from benchmarks.report import Figure, Options
from benchmarks.service import create_key, make_root_signer, run_temporary_keystead
from benchmarks.signed import Signer
from keystead.admin.iam.principals import lock_credentials
from keystead.core.identities.operations.users_and_roles import USER
from keystead.core.identities.principals import Identity, LongTermKey
from tests.acceptance.service import Service

POLICY_RESOURCES: Final = 12
"""With this many resources in each user's policy, the account is also close to its quota of bytes."""
DIFFERENT_REQUESTS: Final = 2_000


def measure(options: Options) -> list[Figure]:
    """Return the median of each figure. Loads last a second and take turns, because the machine's speed changes."""
    p99: dict[tuple[int, bool], list[float]] = defaultdict(list)
    change_seconds: list[float] = []
    with run_temporary_keystead("--identity", "--identity-port", "0") as service:
        root = make_root_signer(service)
        _fill_account(service)
        plaintexts = make_encrypt_bodies(create_key(root))[:DIFFERENT_REQUESTS]
        for turn in range(round(options.seconds * options.rounds)):
            requests = root.signed("Encrypt", plaintexts)
            for connections in (1, CONNECTIONS):
                for is_changed in (False, True)[:: -1 if turn % 2 else 1]:
                    with _change_account(service, root, change_seconds) if is_changed else nullcontext():
                        p99[connections, is_changed].append(apply_load(root.port, requests, 1, connections).p99)
    figures = [Figure(name="CreateUser or DeleteUser, beside Encrypt", value=median(change_seconds) * 1000, unit="ms")]
    for connections in (1, CONNECTIONS):
        idle, changed = p99[connections, False], p99[connections, True]
        name, ratio = f"Encrypt on {connections} connections, p99", median(map(truediv, changed, idle))
        figures.append(Figure(name=name, value=median(idle), unit="ms"))
        figures.append(Figure(name=f"{name}, during changes", value=median(changed), unit="ms", ratio=ratio, goal="2"))
    return figures


def _fill_account(service: Service) -> None:
    """Give the account one user less than it may have, each with an access key and a policy."""
    with lock_credentials(service.data, "put") as credentials:
        account, users = credentials.identities[0].account, []
        for number in range(USER.max_per_account - 1):
            resources = [
                f"arn:aws:s3:::reports-of-team-{number:04}/quarter-{part:02}/*" for part in range(POLICY_RESOURCES)
            ]
            policy = msgspec.json.encode({"Statement": {"Effect": "Allow", "Action": "s3:*", "Resource": resources}})
            key = credentials.generate_access_key("AKIA")
            arn, keys = f"arn:aws:iam::{account}:user/user-{number}", (LongTermKey(key.id, key.secret),)
            users.append(Identity(arn, credentials.generate_id(USER.id_prefix), (policy.decode(),), keys=keys))
        credentials.replace_identities((*credentials.identities, *users))


@contextmanager
def _change_account(service: Service, root: Signer, seconds: list[float]) -> Iterator[None]:
    """Create and delete a user without a pause during the block, and append the duration of each request."""
    iam = boto3.client(
        "iam",
        endpoint_url=service.environment["AWS_ENDPOINT_URL_IAM"],
        region_name=root.region,
        aws_access_key_id=root.access_key_id,
        aws_secret_access_key=root.secret_access_key,
    )
    stop = threading.Event()

    def change() -> None:
        while not stop.is_set():
            for operation in (iam.create_user, iam.delete_user):
                start = time.monotonic()
                operation(UserName="temporary")
                seconds.append(time.monotonic() - start)

    with ThreadPoolExecutor(1) as executor:
        changing = executor.submit(change)
        try:
            yield
        finally:
            stop.set()
        changing.result()
