"""The histories that ``tests/operators`` generates for the soak of a release leave out no pair that can meet."""

import inspect
from collections import defaultdict
from itertools import product
from random import Random  # noqa: TID251 - seeded

import pytest

from tests.operators import copy_steps, mistake_steps, owner_steps, recovery_steps, steps, target_steps, time_steps
from tests.operators.catalog import STEPS
from tests.operators.features import Feature
from tests.operators.plans import RELEASE_SEED, generate_plans
from tests.soak import release, units

GENERATED_TEST = "operators/test_generated_histories.py::test_every_pair_of_a_feature_and_a_step"


@pytest.fixture(scope="module")
def plans():
    return generate_plans(Random(RELEASE_SEED))


def test_each_pair_of_a_feature_and_a_step_occurs_or_has_a_reason_not_to(plans):
    """With ``-s``, this prints the pairs that cannot meet."""
    met = {pair for plan in plans for pair in product(plan.features, plan.steps)}
    reasons = {(feature, step): why for step in STEPS for feature, why in STEPS[step].list_excluded().items()}
    assert set(product(Feature, STEPS)) - met == reasons.keys()
    names = defaultdict(list)
    for (feature, step), why in reasons.items():
        names[feature, why].append(step.__name__)
    for (feature, why), excluded in sorted(names.items()):
        print(f"{feature}: {', '.join(excluded)}, because {why}")  # noqa: T201


def test_the_catalog_has_every_step():
    modules = (copy_steps, mistake_steps, owner_steps, recovery_steps, target_steps, time_steps)
    functions = {function for module in modules for _, function in inspect.getmembers(module, inspect.isfunction)}
    public = {function for function in functions if not function.__name__.startswith("_")}
    written = {function for function in public if list(inspect.signature(function).parameters) == ["history"]}
    assert written | {getattr(steps.History, name) for name in steps.STEPS} <= STEPS.keys()


def test_the_soak_of_a_release_plays_some_of_these_histories():
    parts = units.CASE_PARTS[GENERATED_TEST]
    names = {f"{GENERATED_TEST}@{number}of{parts}" for number in range(1, parts + 1)}
    assert names & release.read_estimated_minutes().keys()
