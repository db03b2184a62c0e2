"""RSA keys are generated in a thread, each for one request that has already arrived."""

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
    MAX_WAITING_REQUESTS,
    KeyGenerationThread,
    RsaKeys,
)
from tests.simulators.fixed_rsa_keys import load_fixed_private_key


def test_without_a_background_worker_keys_are_generated_on_demand() -> None:
    """Each key is different."""
    keys = RsaKeys()
    with keys.take_key("RSA_2048") as one, keys.take_key("RSA_2048") as other:
        assert len(one) in PRIVATE_KEY_SIZES_BY_SPEC["RSA_2048"]
        assert derive_public_key("RSA_2048", one.view) != derive_public_key("RSA_2048", other.view)


def ask_in_vain(keys: RsaKeys, request_id: bytes) -> None:
    keys.request_id = request_id
    with pytest.raises(NotReady):
        keys.take_key("RSA_2048")


def test_a_key_is_generated_after_its_request_and_given_to_no_other() -> None:
    """Nothing waits in memory for a later caller, to whom two copies of a snapshot would both give it."""
    jobs: list[Callable[[], None]] = []
    keys = RsaKeys(jobs.append)
    for _ in range(3):
        ask_in_vain(keys, b"first")
    (job,) = jobs
    job()
    ask_in_vain(keys, b"second")
    keys.request_id = b"first"
    with keys.take_key("RSA_2048") as material:
        assert derive_public_key("RSA_2048", material.view)
    assert len(jobs) == 2
    ask_in_vain(keys, b"first")


def test_abandoned_requests_cost_no_key_and_make_room(monkeypatch: pytest.MonkeyPatch) -> None:
    jobs: list[Callable[[], None]] = []
    keys = RsaKeys(jobs.append)
    monkeypatch.setattr(rsa_keys, "monotonic", lambda: 0.0)
    for number in range(MAX_WAITING_REQUESTS + 1):
        ask_in_vain(keys, bytes([number]))
    assert len(jobs) == MAX_WAITING_REQUESTS
    monkeypatch.setattr(rsa_keys, "monotonic", lambda: 60.0)
    while jobs:
        jobs.pop()()
    ask_in_vain(keys, b"later")
    ask_in_vain(keys, bytes([1]))  # it has come back, and its key was skipped
    assert len(jobs) == 2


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
    keys = RsaKeys(jobs.append)
    while now < 1060.0:
        try:
            keys.validate_key("RSA_4096", b"key %d" % checked)
        except NotReady:
            now += 0.1
    assert 0.15 < checked * 0.8 / 60.0 < 0.21


def test_a_valid_key_is_checked_once() -> None:
    """A retry succeeds at once. Another key has to wait."""
    jobs: list[Callable[[], None]] = []
    keys = RsaKeys(jobs.append)
    for _ in range(3):
        keys.validate_key("RSA_3072", load_fixed_private_key())
    with pytest.raises(NotReady):
        keys.validate_key("RSA_3072", load_fixed_private_key("bob"))
    keys.validate_key("RSA_3072", load_fixed_private_key())


def test_an_invalid_key_stays_invalid() -> None:
    """A key that is valid for one spec is not valid for another."""
    keys = RsaKeys()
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
    KeyGenerationThread()(partial(done.put, 1))
    assert done.get(timeout=60) == 1
