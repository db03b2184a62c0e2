"""The state machine that chooses random histories.

Hypothesis chooses the kind of each step and a seed for its details. It never sees the store's responses, so it can
replay and shorten a history although ids differ and races end differently.
"""

from collections.abc import Callable, Sequence
from contextlib import nullcontext
from random import Random

from hypothesis import HealthCheck, Phase, seed, settings
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, initialize, rule, run_state_machine_as_test

from tests.acceptance.s3_model import documents, store_limits
from tests.acceptance.s3_model.client import Request
from tests.acceptance.s3_model.history import History
from tests.acceptance.s3_model.random_requests import RandomRequests, generate_keys
from tests.acceptance.s3_model.targets import Target
from tests.effort import SOAK_MULTIPLIER, use_random_seed

_BASIC_STEPS = {"put": 5, "copy": 3, "delete": 2, "delete_version": 2, "read": 3, "list": 1}
_OPTIONAL_STEPS = (
    {"switch_versioning": 4, "delete": 3, "delete_several": 1},
    {"put": 8, "tag": 10, "configure_lifecycle": 4, "expire": 2},
    {"upload": 6},
    {"rewrap": 3, "copy": 6},
    {"configure": 3, "invalid": 4, "unsigned": 1},
)
"""Kinds of steps with their weights. A history has only some groups, so that it goes deep into their features."""
_RACING_STEPS = ("put", "put", "copy", "copy", "delete", "tag", "rewrap", "read")
_INTERRUPTED_STEPS = ("put", "copy", "delete", "delete_version", "tag", "rewrap")
_QUICK_SEED = 1
_MAX_DELAY_SECONDS = 0.015
_RANDOM_GENERATORS = st.integers(0, 2**32).map(Random)


class BucketMachine(RuleBasedStateMachine):
    """One history on one new bucket."""

    def __init__(self, target: Target, *, has_races: bool, restarts: Sequence[Callable[[float], None]]) -> None:
        """Each of ``restarts`` kills a process after so many seconds, and returns once it works again."""
        super().__init__()
        self._target = target
        self._restarts = restarts
        self._weights = _BASIC_STEPS | {"race": 8 * has_races, "kill": len(restarts)}
        self._history: History | None = None
        self._steps = 0
        self._has_failed = False

    @initialize(rng=_RANDOM_GENERATORS)
    def create_bucket(self, rng: Random) -> None:
        has_object_lock = rng.random() < 0.2
        self._weights |= {"lock": 5 * has_object_lock}
        for group in rng.sample(_OPTIONAL_STEPS, rng.choice((1, 1, 2, 3))):
            self._weights |= group
        self._keys = generate_keys(rng, rng.randint(1, 3))
        self._history = History(self._target, has_object_lock=has_object_lock)
        if has_object_lock and rng.random() < 0.3:
            retention = {"DefaultRetention": {"Mode": "GOVERNANCE", "Days": 1}}
            configuration = {"ObjectLockEnabled": "Enabled", "Rule": retention}
            self._history.call("put_object_lock_configuration", ObjectLockConfiguration=configuration)

    @rule(number=st.integers(0, 2**32))
    def step(self, number: int) -> None:
        self._steps += 1
        rng = Random(f"{number} {self._steps}")  # Hypothesis likes to repeat numbers
        (kind,) = rng.choices(list(self._weights), list(self._weights.values()))
        self._has_failed = True
        if kind == "expire":
            self._history.expire()
        elif kind == "configure":
            for request in documents.generate_configuration(rng):
                self._history.run(request)
        elif kind == "invalid":
            key = rng.choice(self._keys)
            self._history.run_invalid(rng.choice(documents.list_invalid_requests(key)), key)
        elif kind == "unsigned":
            request = self._generate(rng, rng.choice(_INTERRUPTED_STEPS), self._keys)
            self._history.run_unsigned(request, names_missing_bucket=rng.random() < 0.5)
        elif kind == "race":
            self._race(rng)
        elif kind == "kill":
            restart, delay = rng.choice(self._restarts), rng.uniform(0, _MAX_DELAY_SECONDS)
            request = self._generate(rng, rng.choice(_INTERRUPTED_STEPS), self._keys)
            self._history.run_interrupted(request, lambda: restart(delay))
        else:
            self._history.run(self._generate(rng, kind, self._keys))
        self._has_failed = False

    def _race(self, rng: Random) -> None:
        keys = [rng.choice(self._keys)]
        requests = [self._generate(rng, kind, keys) for kind in rng.sample(_RACING_STEPS, rng.randint(2, 3))]
        if not all(store_limits.is_atomic(self._history.model, request) for request in requests):
            return
        self._history.run_concurrently(requests, [rng.uniform(0, _MAX_DELAY_SECONDS) for _ in requests])

    def _generate(self, rng: Random, kind: str, keys: Sequence[str]) -> Request:
        return getattr(RandomRequests(rng, self._history.model, keys, self._target.kms_keys), kind)()

    def teardown(self) -> None:
        if self._history is not None:
            try:
                if not self._has_failed:
                    if self._restarts:
                        self._history.read_after_cleanup()
                    self._history.finish()
            finally:
                self._history.close()


def run_histories(
    target: Target, count: int, *, has_races: bool = False, restarts: Sequence[Callable[[float], None]] = ()
) -> None:
    """Run random histories. Only a soak shortens one that fails, and only if it is deterministic."""
    shrinks = SOAK_MULTIPLIER and not has_races and not restarts
    options = settings(
        max_examples=count,
        stateful_step_count=50,
        phases=(Phase.generate, Phase.shrink) if shrinks else (Phase.generate,),
        database=None,
        deadline=None,
        report_multiple_bugs=False,
        suppress_health_check=list(HealthCheck),
    )
    # Only a soak uses new seeds: these can find differences of the store that no change of ours has caused.
    with use_random_seed() if SOAK_MULTIPLIER else nullcontext(_QUICK_SEED) as number:
        machine = seed(number)(lambda: BucketMachine(target, has_races=has_races, restarts=restarts))
        run_state_machine_as_test(machine, settings=options)
