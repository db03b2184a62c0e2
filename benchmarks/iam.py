"""Encrypt's latency while an account at its quota is being changed, beside the same load without changes."""

import threading
import time
from collections import defaultdict
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, nullcontext
from functools import partial
from math import inf
from operator import truediv
from statistics import median
from typing import Final

import boto3
import msgspec
from botocore.config import Config
from botocore.exceptions import ClientError

from benchmarks.load import CONNECTION_COUNT, apply_load
from benchmarks.path import make_encrypt_bodies
from benchmarks.report import Figure, Options
from benchmarks.service import create_key, make_root_signer, run_temporary_keystead
from benchmarks.signed import Signer
from keystead.admin.iam.principals import lock_identity_store
from keystead.core.identities.operations.users_and_roles import USER_KIND
from keystead.core.identities.principals import Identity, LongTermKey
from keystead.core.identities.request_quotas import DEFAULT_RATES, IAM_CHANGES_QUOTA
from tests.acceptance.service import Service

RESOURCES_PER_POLICY: Final = 12
"""With this many resources in each user's policy, the account is also close to its quota of bytes."""
DISTINCT_REQUEST_COUNT: Final = 2_000
LOAD_SECONDS: Final = 2
RETRY_DELAY_SECONDS: Final = 0.5
"""The mean delay of an AWS SDK before its first retry."""
THROTTLING_TIMEOUT_SECONDS: Final = 30


def measure(options: Options) -> list[Figure]:
    """Measure with the default quota for IAM changes, and without one, which also shows the effect of a burst."""
    return [
        *_measure_with_quota(options, "at the default quota", DEFAULT_RATES[IAM_CHANGES_QUOTA], goal="2"),
        *_measure_with_quota(options, "without a quota", inf),
    ]


def _measure_with_quota(options: Options, label: str, rate: float, goal: str = "") -> list[Figure]:
    """Return the median of each figure. Loads are short and take turns, because the machine's speed changes."""
    p99: dict[tuple[int, bool], list[float]] = defaultdict(list)
    change_seconds: list[float] = []
    quota = f"{IAM_CHANGES_QUOTA}={rate}"
    with run_temporary_keystead("--identity", "--identity-port", "0", "--request-quota", quota) as service:
        root = make_root_signer(service)
        _fill_account(service)
        plaintexts = make_encrypt_bodies(create_key(root))[:DISTINCT_REQUEST_COUNT]
        change_account = partial(_change_account, service, root, change_seconds, has_quota=rate < inf)
        for turn in range(max(1, round(options.seconds * options.rounds / LOAD_SECONDS))):
            requests = root.sign_requests("Encrypt", plaintexts)
            for connections in (1, CONNECTION_COUNT):
                for is_changed in (False, True)[:: -1 if turn % 2 else 1]:
                    with change_account() if is_changed else nullcontext():
                        p99[connections, is_changed].append(
                            apply_load(root.port, requests, LOAD_SECONDS, connections).p99
                        )
    figures = [Figure(name=f"CreateUser or DeleteUser {label}", value=median(change_seconds) * 1000, unit="ms")]
    for connections in (1, CONNECTION_COUNT):
        idle, changed = p99[connections, False], p99[connections, True]
        name, ratio = f"Encrypt on {connections} connections, p99", median(map(truediv, changed, idle, strict=True))
        figures.append(Figure(name=name, value=median(idle), unit="ms"))
        figures.append(
            Figure(name=f"{name}, changes {label}", value=median(changed), unit="ms", ratio=ratio, goal=goal)
        )
    return figures


def _fill_account(service: Service) -> None:
    """Give the account one user less than it may have, each with an access key and a policy."""
    with lock_identity_store(service.data, "put") as credentials:
        account, users = credentials.identities[0].account, []
        for number in range(USER_KIND.max_per_account - 1):
            resources = [
                f"arn:aws:s3:::reports-of-team-{number:04}/quarter-{part:02}/*" for part in range(RESOURCES_PER_POLICY)
            ]
            policy = msgspec.json.encode({"Statement": {"Effect": "Allow", "Action": "s3:*", "Resource": resources}})
            key = credentials.generate_access_key("AKIA")
            arn, keys = f"arn:aws:iam::{account}:user/user-{number}", (LongTermKey(key.id, key.secret),)
            users.append(Identity(arn, credentials.generate_id(USER_KIND.id_prefix), (policy.decode(),), keys=keys))
        credentials.replace_identities((*credentials.identities, *users))


@contextmanager
def _change_account(service: Service, root: Signer, seconds: list[float], *, has_quota: bool) -> Iterator[None]:
    """Create and delete a user as fast as the service allows, and append the duration of each change.

    With a quota, the block starts once the burst is used up.
    """
    iam = boto3.client(
        "iam",
        endpoint_url=service.environment["AWS_ENDPOINT_URL_IAM"],
        region_name=root.region,
        aws_access_key_id=root.access_key_id,
        aws_secret_access_key=root.secret_access_key,
        config=Config(retries={"total_max_attempts": 1}),
    )
    stop, throttled = threading.Event(), threading.Event()

    def change() -> None:
        while not stop.is_set():
            start = time.monotonic()
            try:
                # The length of the list tells whether the user exists, also from one block to the next.
                (iam.delete_user if len(seconds) % 2 else iam.create_user)(UserName="temporary")
                seconds.append(time.monotonic() - start)
            except ClientError as error:
                if error.response["Error"]["Code"] != "Throttling":
                    raise
                throttled.set()
                stop.wait(RETRY_DELAY_SECONDS)

    with ThreadPoolExecutor(1) as executor:
        changing = executor.submit(change)
        try:
            if has_quota and not throttled.wait(THROTTLING_TIMEOUT_SECONDS):
                raise RuntimeError(f"no change was throttled within {THROTTLING_TIMEOUT_SECONDS} seconds")
            yield
        finally:
            stop.set()
            changing.result()
