"""Divides the soak into units. A test file is one unit, unless a table here splits it."""

import re
from collections.abc import Iterator
from dataclasses import dataclass, replace
from math import ceil
from pathlib import Path
from zlib import crc32

from tests.selection import choose_target

REPETITION_PARTS = {
    "acceptance/faults/test_chaos.py::test_acknowledged_changes_survive_kills_at_random_moments": 2,
    "acceptance/storage/test_s3_model.py::test_random_histories_match_the_model": 6,
    "acceptance/storage/test_s3_model_under_faults.py::test_one_client": 5,
    "acceptance/storage/test_s3_model_under_faults.py::test_concurrent_clients": 5,
    "acceptance/storage/test_s3_model_under_faults.py::test_killed_storage_service": 3,
    "acceptance/storage/test_s3_model_under_faults.py::test_killed_object_store": 2,
    "hosts/test_random_faults.py::test_no_acknowledged_change_is_lost_and_service_returns": 7,
    "operators/test_generated_histories.py::test_random_features_and_steps": 6,
    "operators/test_histories.py::test_random_histories": 6,
    "properties/test_domain_life.py::test_random_histories_keep_the_domain_consistent_and_able_to_change": 4,
    "simulation/test_changing_objects.py::test_concurrent_object_changes_are_linearizable": 4,
    "simulation/test_random_histories.py::test_invariants_hold_in_new_random_histories": 4,
}
"""Long randomized tests. Each part has its own seed, and an equal share of what ``choose_repetitions`` returns."""
CASE_PARTS = {
    "acceptance/backup/test_automatic_backups.py": 2,
    "acceptance/guides/test_documents.py": 3,
    "acceptance/faults/test_every_durable_step.py::test_rotations_survive_a_kill_on_both_sides_of_every_step": 1,
    "acceptance/attacks/test_mistakes.py": 8,
    "acceptance/releases/test_released_data.py": 2,
    "acceptance/storage/test_s3_model_under_faults.py": 5,
    "acceptance/storage/test_s3_model_under_faults.py::test_concurrent_clients": 2,
    "acceptance/storage/test_s3_model_under_faults.py::test_every_two_changes_of_an_object_take_turns_on_two_services": 4,  # noqa: E501
    "acceptance/storage/test_s3_model_under_faults.py::test_killed_storage_service": 2,
    "hosts/test_faults.py::test_clients_lose_nothing_under_any_fault": 2,
    "hosts/test_joined_hosts.py::test_a_lost_installation_is_restored_from_the_backup_of_one_host": 2,
    "hosts/test_joined_hosts.py::test_the_database_is_restored_to_a_point_before_a_rotation": 2,
    "hosts/test_random_faults.py::test_an_etcd_leader_that_accepts_no_connections_is_replaced": 2,
    "hosts/test_random_faults.py::test_no_acknowledged_change_is_lost_and_service_returns": 2,
    "model/test_no_fork.py": 3,
    "operators/test_generated_histories.py::test_every_pair_of_a_feature_and_a_step": 5,
    "operators/test_histories.py": 4,
}
"""Files and tests whose test cases are distributed over several units. With 1, a test only gets a unit of its own."""
ONE_UNIT_PER_TEST = (
    "acceptance/domain/test_old_domains.py",
    "hosts/",
    "cluster/test_page.py",
    "cluster/test_life_of_pods.py",
    "cluster/test_kmip_pods.py",
    "cluster/test_changes.py",
    "cluster/test_emergencies.py",
)
LONG_STORIES = (
    "acceptance/clients/test_tagging_clients.py",
    "acceptance/domain/test_old_domains.py",
    "containers/",
    "cluster/test_emergencies.py",
    "cluster/test_incident.py",
    "cluster/test_life_of_pods.py",
    "hosts/test_incident.py",
    "hosts/test_whole_life.py",
    "hosts/test_upgrades.py",
    "acceptance/faults/test_year.py",
    "operators/test_generated_histories.py",
)
"""These tests share a slow setup, or each step needs all earlier ones. They get twice the time instead of a split."""
EMULATED_MACHINES = ("hosts/test_arm.py", "hosts/test_debian_kernel.py")
"""These get four times the time. They use one core, and other jobs do not disturb their clocks."""
IN_MEMORY_DIRECTORIES = ("model/", "properties/", "simulation/")
POSTGRESQL_DIRECTORIES = ("acceptance/", "conformance/", "operators/", "scenarios/")
POSTGRESQL_SOAK_FILES = (
    "acceptance/access/test_host_without_changes.py",
    "acceptance/backup/test_backup_shares.py",
    "acceptance/backup/test_backup_target_change.py",
    "acceptance/backup/test_backups_of_several_hosts.py",
    "acceptance/clients/test_console_names.py",
    "acceptance/deployment/test_load_balancer.py",
    "acceptance/faults/test_hanging_module.py",
    "acceptance/guides/test_handover.py",
    "acceptance/kmip/test_kmip_objects.py",
    "acceptance/storage/test_large_transfers.py",
)
"""Of the files that only the soak runs, these are repeated on PostgreSQL."""
MAX_FUZZING_INPUTS_PER_UNIT = 400_000
SLOW_FUZZING_INPUTS_PER_UNIT = {
    "IAM requests, to the store": 25_000,
    "KMIP": 200_000,
    "signed claims, to the trail": 25_000,
    "stores of other hosts": 100_000,
    "XML": 200_000,
}
_USES_SOAK_PATTERN = re.compile(r"tests\.effort|mark\.soak|hypothesis")
_SOAK_MARK_PATTERN = re.compile(r"^pytestmark = (.|\n )*mark\.soak", re.MULTILINE)
_SQLITE_MARK_PATTERN = re.compile(r"^pytestmark = (.|\n )*only_sqlite\(", re.MULTILINE)


@dataclass(frozen=True)
class PytestUnit:
    """Some tests of one file."""

    name: str
    file: str
    function: str = ""
    """Empty for all functions that are not excluded."""
    excluded: tuple[str, ...] = ()
    case_index: int = 0
    case_parts: int = 1
    repetition_parts: int = 1
    is_on_postgresql: bool = False

    def build_arguments(self, seed: int) -> list[str]:
        """Return the arguments for Python."""
        seed = _derive_seed(self.name, seed)
        arguments = ["-m", "pytest", "-v", "-rfEs", "--durations=10", "-p", "tests.soak.plugin"]
        arguments += [f"--{plugin}-seed={seed}" for plugin in ("soak", "hypothesis", "randomly")]
        arguments += [f"--soak-exclude={function}" for function in self.excluded]
        arguments.append(f"--soak-cases={self.case_index}/{self.case_parts}")
        if not self.is_on_postgresql:
            # The default timeout is meant for the few repetitions of make test.
            arguments.append("--timeout=0")
        return [*arguments, f"tests/{self.file}::{self.function}".removesuffix("::")]

    @property
    def environment(self) -> dict[str, str]:
        if self.is_on_postgresql:
            return {"KEYSTEAD_TEST_POSTGRESQL": "1"}
        return {"KEYSTEAD_SOAK": "1", "KEYSTEAD_SOAK_PARTS": str(self.repetition_parts)}


@dataclass(frozen=True)
class FuzzingUnit:
    """Some inputs for one fuzz target."""

    name: str
    target: str
    repetition_parts: int

    def build_arguments(self, seed: int) -> list[str]:
        """Return the arguments for Python."""
        return ["-m", "tests.fuzzing", f"--seed={_derive_seed(self.name, seed)}", self.target]

    @property
    def environment(self) -> dict[str, str]:
        return {"KEYSTEAD_SOAK": "1", "KEYSTEAD_SOAK_PARTS": str(self.repetition_parts)}


Unit = PytestUnit | FuzzingUnit


def get_timeout_factor(name: str) -> int:
    if name.startswith(EMULATED_MACHINES):
        return 4
    return 2 if name.startswith(LONG_STORIES) else 1


def _derive_seed(name: str, seed: int) -> int:
    """Keep the parts of a test different, even if all of them are given the same seed."""
    return crc32(f"{name} {seed}".encode())


def list_fuzzing_units(targets) -> Iterator[FuzzingUnit]:
    for name, target in targets.items():
        parts = ceil(target.inputs * 1_000 / SLOW_FUZZING_INPUTS_PER_UNIT.get(name, MAX_FUZZING_INPUTS_PER_UNIT))
        label = re.sub(r"\W+", "-", name.lower())
        yield from _number_parts([FuzzingUnit(f"fuzzing/{label}", name, parts)] * parts)


def list_pytest_units(tests: Path) -> Iterator[PytestUnit]:
    """Yield the units for the files in a directory. Reading the files is much faster than pytest's collection."""
    for path in sorted(tests.rglob("test_*.py")):
        file = str(path.relative_to(tests))
        if "node_modules/" in file:
            continue
        source = path.read_text()
        is_soak_only = choose_target(file.partition("/")[0]) == "soak" or _SOAK_MARK_PATTERN.search(source)
        if is_soak_only or file.startswith(IN_MEMORY_DIRECTORIES) or _USES_SOAK_PATTERN.search(source):
            for unit in _split_by_function(file, source):
                yield from _split_into_parts(unit)
        repeated_paths = POSTGRESQL_SOAK_FILES if is_soak_only else POSTGRESQL_DIRECTORIES
        if file.startswith(repeated_paths) and not _needs_sqlite(source):
            for unit in _split_into_parts(PytestUnit(file, file, is_on_postgresql=True)):
                yield replace(unit, name=f"postgresql/{unit.name}")


def _needs_sqlite(source: str) -> bool:
    """On PostgreSQL, such a file would skip all its tests and count as passed."""
    if _SQLITE_MARK_PATTERN.search(source):
        return True
    return 0 < source.count("\n@only_sqlite(") == source.count("\ndef test_")


def _split_by_function(file: str, source: str) -> Iterator[PytestUnit]:
    functions = re.findall(r"^def (test_\w+)", source, re.MULTILINE)
    if file.startswith(ONE_UNIT_PER_TEST):
        separate = list(functions)
    else:
        separate = [name for name in functions if f"{file}::{name}" in REPETITION_PARTS | CASE_PARTS]
    # One unit runs whatever the others do not, so that a test that the pattern above misses still runs.
    remainder = file
    if separate and separate == functions:
        remainder = f"{file}::{separate.pop()}"
    for function in separate:
        yield PytestUnit(f"{file}::{function}", file, function)
    yield PytestUnit(remainder, file, excluded=tuple(separate))


def _split_into_parts(unit: PytestUnit) -> list[PytestUnit]:
    unit = replace(unit, case_parts=CASE_PARTS.get(unit.name, 1), repetition_parts=REPETITION_PARTS.get(unit.name, 1))
    cases = [replace(unit, case_index=index) for index in range(unit.case_parts)]
    return _number_parts(cases * unit.repetition_parts)


def _number_parts(parts: list) -> list:
    if len(parts) == 1:
        return parts
    return [replace(part, name=f"{part.name}@{number}of{len(parts)}") for number, part in enumerate(parts, 1)]


def select_units(units: list[Unit], words: list[str]) -> list[Unit]:
    """Return the units that any word selects, or all if there is no word; raises LookupError for an unknown word.

    The full name of a unit selects only that unit. Any other word selects the units whose names contain it.
    """
    names = {unit.name for unit in units}
    selected = names.intersection(words)
    for word in set(words) - names:
        matches = {name for name in names if word in name}
        if not matches:
            groups = " ".join(sorted({f"{name.partition('/')[0]}/" for name in names if "/" in name}))
            raise LookupError(f"no unit has {word!r} in its name: make soak-status lists the units of {groups}")
        selected |= matches
    return [unit for unit in units if not words or unit.name in selected]
