"""Sets up an installation, and takes it through the steps of a history."""

import time
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest

from keystead.host.service_names import read_module_list
from tests.forking.programs import Forking, use_forking
from tests.operators.advice import Operator
from tests.operators.features import Feature, Features
from tests.operators.recovery_steps import add_recovery_member, lose_module
from tests.operators.site import REGIONS, Site
from tests.operators.steps import AUTOMATIC_BACKUPS, History

Step = Callable[[History], None]
_OTHER_FILE_SYSTEM = "/dev/shm"  # noqa: S108 - the parent of a private directory


@contextmanager
def create_operator(folder: Path, features: Features = frozenset()) -> Iterator[Operator]:
    """Yield an operator whose backup target is on another disk."""
    with TemporaryDirectory(dir=_OTHER_FILE_SYSTEM) as disk, pytest.MonkeyPatch.context() as patch:
        target = Path(disk, "target")
        target.mkdir()
        operator = Operator(Site(folder, features), target)
        for signatures in ("botocore.auth", "botocore.crt.auth"):
            patch.setattr(f"{signatures}.get_current_datetime", operator.site.clock.read_time)
        yield operator


@contextmanager
def keep_promises(operator: Operator) -> Iterator[None]:
    """Run a history in the block, and fail afterwards if Keystead has broken a promise."""
    # A history starts hundreds of processes, so even the soak forks them.
    with use_forking(Forking()):
        try:
            yield
        except Exception as error:
            error.add_note("\n".join([f"in the step {operator.step}", *operator.broken_promises]))
            raise
        finally:
            operator.host.stop()
    assert not operator.broken_promises, "\n".join(operator.broken_promises)


def play_steps(history: History, steps: Iterable[Step]) -> None:
    began = time.monotonic()
    for step in steps:
        print(f"== {step.__name__}, after {time.monotonic() - began:.0f} s")  # noqa: T201
        history.operator.step = step.__name__
        step(history)
        history.operator.follow_status()


def play_with_features(history: History, steps: Iterable[Step]) -> None:
    """Each step finds the installation with all its features, whatever the step before has done."""
    play_steps(history, [set_up_features])
    for step in steps:
        play_steps(history, [step])
        history.host.delete_snapshot()
        if _lacks_modules_in_memory(history):
            play_steps(history, [History.replace_modules])


def set_up_features(history: History) -> None:
    operator, features = history.operator, history.site.features
    operator.host.start(*REGIONS[1:2] if Feature.SECOND_REGION in features else ())
    history.shorten_rotations()
    history.shorten_retirement()
    history.encrypt()
    history.encrypt()
    history.owner.use_features(operator.host)
    history.safe.back_up_hsm()
    history.safe.copy_object_store(operator.host)
    operator.enter(AUTOMATIC_BACKUPS)
    if Feature.MEMORY in features:
        # Without a recovery member, the last module with a root secret in a file can be lost, but not removed.
        for _ in read_module_list(history.host.data):
            lose_module(history)
        _check_without_recovery_member(history)
    if Feature.RECOVERY_MEMBER in features:
        add_recovery_member(history)
        history.back_up()


def _check_without_recovery_member(history: History) -> None:
    """No backup from now on opens a key, so the check must fail, unless an earlier one still does."""
    began = time.monotonic()
    history.host.enter("keystead backup now", check=False)
    status = history.host.read_status()
    if not status["failed_checks"]:
        history.operator.check_restores(status, began)


def _lacks_modules_in_memory(history: History) -> bool:
    """The new modules of a recovery have their root secrets in files."""
    if Feature.MEMORY not in history.site.features:
        return False
    name = read_module_list(history.host.data)[0]
    return any((history.host.data / name).glob("root-slot-*"))
