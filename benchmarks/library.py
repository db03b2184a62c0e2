"""Compares the client library with hvac on OpenBao's Transit engine, end to end from one thread of Python."""

import os
import time
from base64 import b64decode, b64encode
from collections import defaultdict
from collections.abc import Callable, Sequence
from functools import partial
from operator import truediv
from statistics import median
from typing import Any, Final
from unittest.mock import patch

import boto3
import botocore.session
import hvac

from benchmarks import openbao
from benchmarks.report import Figure, Options
from benchmarks.service import run_temporary_keystead
from keystead.primitives.randomness import SystemRandomness
from keystead_client import Tenants
from tests.acceptance.service import Service, run_keystead_command

TENANT_NAMES: Final = [f"customer-{number}" for number in range(50)]
VALUES: Final = 1000
PLAINTEXT_BYTES: Final = 64
CONTEXT: Final = {"column": "card"}
_ASSOCIATED_DATA: Final = b64encode(b"column=card").decode()


class TransitTenants:
    """The same calls with hvac. A batch of Transit has one key, so each tenant takes a request."""

    def __init__(self, port: int) -> None:
        environment = openbao.build_environment(port)
        self._transit = hvac.Client(environment["BAO_ADDR"], environment["BAO_TOKEN"]).secrets.transit

    def create(self, tenant: str) -> None:
        """Create a key."""
        self._transit.create_key(tenant)

    def encrypt(self, tenant: str, plaintext: bytes) -> str:
        """Encrypt one value."""
        response = self._transit.encrypt_data(tenant, b64encode(plaintext).decode(), associated_data=_ASSOCIATED_DATA)
        return response["data"]["ciphertext"]

    def decrypt(self, tenant: str, ciphertext: str) -> bytes:
        """Decrypt one value."""
        response = self._transit.decrypt_data(tenant, ciphertext, associated_data=_ASSOCIATED_DATA)
        return b64decode(response["data"]["plaintext"])

    def encrypt_many(self, items: Sequence[tuple[str, bytes]]) -> list[str]:
        """Encrypt values of many tenants."""
        encoded = [(tenant, b64encode(plaintext).decode()) for tenant, plaintext in items]
        return _send_by_tenant(self._transit.encrypt_data, encoded, "plaintext", "ciphertext")

    def decrypt_many(self, items: Sequence[tuple[str, str]]) -> list[bytes]:
        """Decrypt values of many tenants."""
        return list(map(b64decode, _send_by_tenant(self._transit.decrypt_data, items, "ciphertext", "plaintext")))


def _send_by_tenant(send: Callable[..., Any], items: Sequence[tuple[str, str]], given: str, wanted: str) -> list[str]:
    positions = defaultdict(list)
    for position, (tenant, _) in enumerate(items):
        positions[tenant].append(position)
    results = [""] * len(items)
    for tenant, own in positions.items():
        batch = [{given: items[position][1], "associated_data": _ASSOCIATED_DATA} for position in own]
        for position, result in zip(own, send(tenant, batch_input=batch)["data"]["batch_results"], strict=True):
            results[position] = result[wanted]
    return results


def measure(options: Options) -> list[Figure]:
    """Return values per second for both libraries, whose loads alternate."""
    generate = SystemRandomness().generate_bytes
    items = [(TENANT_NAMES[number % len(TENANT_NAMES)], generate(PLAINTEXT_BYTES)) for number in range(VALUES)]
    figures = []
    with run_temporary_keystead() as service, openbao.run_server() as (port, _):
        ours, theirs = (
            _prepare_calls(connect(service), items, context=CONTEXT),
            _prepare_calls(TransitTenants(port), items),
        )
        for name, (count, call) in ours.items():
            rounds = [
                [count * _measure_rate(each, options.seconds) for each in (call, theirs[name][1])]
                for _ in range(options.rounds)
            ]
            rates, peer_rates = zip(*rounds, strict=True)
            ratio, goal = median(map(truediv, rates, peer_rates, strict=True)), "twice OpenBao" if count > 1 else ""
            figures.append(Figure(name=name, value=median(rates), unit="values/s", ratio=ratio, goal=goal))
            figures.append(Figure(name=f"hvac on OpenBao, {name}", value=median(peer_rates), unit="values/s"))
    return figures


def connect(service: Service, user: str = "shop", jobs: Sequence[str] = ("create", "encrypt", "decrypt")) -> Tenants:
    """Return the library for a new user, by default with the jobs of an application."""
    profile = service.data.with_name(f"{user}.profile")
    grant = ("access", "grant", user, "--key", "tenant/*", *[f"--job={job}" for job in jobs], "--output", str(profile))
    run_keystead_command(*grant, "--data", str(service.data)).check_returncode()
    session = botocore.session.Session(profile=user)
    session.set_config_variable("config_file", str(profile))
    with patch.dict(os.environ, AWS_ENDPOINT_URL_KMS=service.endpoint):  # whatever the shell has selected
        return Tenants(prefix="tenant/", session=boto3.Session(botocore_session=session))


def _prepare_calls(
    tenants: Tenants | TransitTenants, items: Sequence[tuple[str, bytes]], **options: object
) -> dict[str, tuple[int, Callable[[], object]]]:
    """Create the keys, check a round trip, and return each call with its number of values."""
    for tenant in TENANT_NAMES:
        tenants.create(tenant)
    encrypted = [
        (tenant, blob) for (tenant, _), blob in zip(items, tenants.encrypt_many(items, **options), strict=True)
    ]
    if tenants.decrypt_many(encrypted, **options) != [plaintext for _, plaintext in items]:
        raise RuntimeError("the values do not decrypt")
    many = f"{VALUES:,} values of {len(TENANT_NAMES)} tenants"
    return {
        "encrypt one value": (1, partial(tenants.encrypt, *items[0], **options)),
        "decrypt one value": (1, partial(tenants.decrypt, *encrypted[0], **options)),
        f"encrypt {many}": (VALUES, partial(tenants.encrypt_many, items, **options)),
        f"decrypt {many}": (VALUES, partial(tenants.decrypt_many, encrypted, **options)),
    }


def _measure_rate(call: Callable[[], object], seconds: float) -> float:
    calls, began = 0, time.perf_counter()
    while (elapsed := time.perf_counter() - began) < seconds:
        call()
        calls += 1
    return calls / elapsed
