"""Random histories can be told again."""

import pytest

from tests.effort import use_random_seed


def test_a_failure_names_the_seed_that_reproduces_it(monkeypatch: pytest.MonkeyPatch) -> None:
    """No run has the seed of another, unless it is given that seed."""
    monkeypatch.delenv("KEYSTEAD_SEED", raising=False)
    with pytest.raises(AssertionError) as failure, use_random_seed() as seed:
        raise AssertionError
    (note,) = failure.value.__notes__
    assert note == f"run it again with KEYSTEAD_SEED={seed}"
    with use_random_seed() as other:
        assert other != seed
    monkeypatch.setenv("KEYSTEAD_SEED", str(seed))
    with use_random_seed() as again:
        assert again == seed
