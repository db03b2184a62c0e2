"""RSA keys are generated in advance, so no request waits for one."""

from collections.abc import Callable
from functools import partial
from queue import SimpleQueue

import pytest

from keystead.core.tokens.key_token import PRIVATE_KEY_SIZES_BY_SPEC
from keystead.errors import FormatError, NotReady
from keystead.primitives import private_keys
from keystead.primitives.private_keys import derive_public_key
from keystead.services.security_module.vault import rsa_keys
from keystead.services.security_module.vault.rsa_keys import (
    PREGENERATED_KEY_COUNT_BY_SPEC,
    KeyGenerationThread,
    RsaKeyPool,
)
from tests.simulators.fixed_rsa_keys import load_fixed_private_key


def test_without_a_background_worker_keys_are_generated_on_demand() -> None:
    """Each key is different."""
    keys = RsaKeyPool()
    with keys.take_key("RSA_2048") as one, keys.take_key("RSA_2048") as other:
        assert len(one) in PRIVATE_KEY_SIZES_BY_SPEC["RSA_2048"]
        assert derive_public_key("RSA_2048", one.view) != derive_public_key("RSA_2048", other.view)


def test_keys_are_pregenerated_after_the_first_request() -> None:
    """Only keys of the requested spec are generated. Before the first request, a module generates none."""
    jobs: list[Callable[[], None]] = []
    keys = RsaKeyPool(jobs.append, lambda _: None)
    assert jobs == []
    for spec, expected in (("RSA_2048", 8), ("RSA_2048", 8), ("RSA_4096", 10)):
        with pytest.raises(NotReady):
            keys.take_key(spec)
        assert len(jobs) == expected


def test_a_missing_key_is_generated_for_the_caller() -> None:
    """A separate worker generates one key at a time. Afterwards, the pool has its usual number of keys again."""
    jobs: list[Callable[[], None]] = []
    awaited: list[Callable[[], None]] = []
    keys = RsaKeyPool(jobs.append, awaited.append)
    for _ in range(3):
        with pytest.raises(NotReady):
            keys.take_key("RSA_2048")
    assert (len(jobs), len(awaited)) == (PREGENERATED_KEY_COUNT_BY_SPEC["RSA_2048"], 1)
    awaited.pop()()
    with keys.take_key("RSA_2048") as material:
        assert len(material) in PRIVATE_KEY_SIZES_BY_SPEC["RSA_2048"]
        assert derive_public_key("RSA_2048", material.view)
    assert (len(jobs), len(awaited)) == (PREGENERATED_KEY_COUNT_BY_SPEC["RSA_2048"], 0)
    jobs.pop(0)()
    keys.take_key("RSA_2048").wipe()
    assert len(jobs) == PREGENERATED_KEY_COUNT_BY_SPEC["RSA_2048"]


def test_checks_of_imported_keys_are_limited(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """They take at most a fifth of the module's time."""
    now, checked = 1000.0, 0

    def check(_spec: str, _private: bytes) -> None:
        nonlocal now, checked
        now += 0.8
        checked += 1

    monkeypatch.setattr(rsa_keys, "monotonic", lambda: now)
    monkeypatch.setattr(private_keys, "validate_material", check)
    jobs: list[Callable[[], None]] = []
    keys = RsaKeyPool(jobs.append)
    while now < 1060.0:
        try:
            keys.validate_key("RSA_4096", b"key %d" % checked)
        except NotReady:
            now += 0.1
    assert 0.15 < checked * 0.8 / 60.0 < 0.21


def test_a_valid_key_is_checked_once() -> None:
    """A retry succeeds at once. Another key has to wait."""
    jobs: list[Callable[[], None]] = []
    keys = RsaKeyPool(jobs.append)
    for _ in range(3):
        keys.validate_key("RSA_3072", load_fixed_private_key())
    with pytest.raises(NotReady):
        keys.validate_key("RSA_3072", load_fixed_private_key("bob"))
    keys.validate_key("RSA_3072", load_fixed_private_key())


def test_an_invalid_key_stays_invalid() -> None:
    """A key that is valid for one spec is not valid for another."""
    keys = RsaKeyPool()
    keys.validate_key("RSA_3072", load_fixed_private_key())
    for _ in range(2):
        with pytest.raises(FormatError):
            keys.validate_key("RSA_4096", load_fixed_private_key())


def test_a_background_worker_runs_jobs_in_order() -> None:
    """The jobs run in the worker's own thread."""
    done: SimpleQueue[int] = SimpleQueue()
    background = KeyGenerationThread()
    for number in range(3):
        background(partial(done.put, number))
    assert [done.get(timeout=60) for _ in range(3)] == [0, 1, 2]


def test_a_worker_whose_priority_is_refused_still_runs_jobs(monkeypatch: pytest.MonkeyPatch) -> None:
    """Linux refuses it to a module that was started with ``nice -n 10``."""

    def refuse(*_: int) -> None:
        raise PermissionError

    monkeypatch.setattr(rsa_keys.os, "setpriority", refuse)
    done: SimpleQueue[int] = SimpleQueue()
    KeyGenerationThread(rsa_keys.ON_DEMAND_THREAD_NICENESS)(partial(done.put, 1))
    assert done.get(timeout=60) == 1
