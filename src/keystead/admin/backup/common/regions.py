"""Applies a backup command to every region of a host. In an additional region's directory, it applies only there."""

from collections.abc import Callable, Iterable
from pathlib import Path

from msgspec.structs import replace

from keystead.admin.backup.common.result_builder import ResultBuilder
from keystead.backup.state.continuous_files import read_policy, read_state_file
from keystead.backup.state.state_files import SETTINGS_FILE, BackupSettings
from keystead.errors import OperatorError
from keystead.host.data_directory import REGIONS_DIRECTORY, DataDirectory
from keystead.output.result import Remark, Result


def list_further_regions(data: Path) -> list[Path]:
    """Return the directories of the additional regions, each of which is named after its region."""
    return [data / REGIONS_DIRECTORY / region for region in DataDirectory(data).list_additional_regions()]


def list_regions_with_backups(data: Path) -> list[Path]:
    """Return the directories of the additional regions that have automatic backups."""
    return [region for region in list_further_regions(data) if read_policy(region) is not None]


def find_separate_targets(data: Path) -> dict[Path, BackupSettings]:
    """Return the settings of the additional regions whose automatic backups avoid the first region's target."""
    first = read_state_file(data, SETTINGS_FILE, BackupSettings)
    found = {}
    for region in list_regions_with_backups(data):
        own = read_state_file(region, SETTINGS_FILE, BackupSettings)
        if own is not None and (first is None or not own.has_target(first.target)):
            found[region] = own
    return found


def choose_regions_for_target(data: Path, target: str, builder: ResultBuilder) -> list[Path]:
    """Return the additional regions that follow the first to a target. Another's data may not be allowed there."""
    further = list_further_regions(data)
    for region, settings in find_separate_targets(data).items():
        if not settings.has_target(target):
            further.remove(region)
            what = f"the region {region.name} keeps its own target, {settings.target}, and its settings"
            builder.add_remarks([Remark(what, [f"to change them, repeat this command with --data {region}"])])
    return further


def apply_to_regions[T](
    regions: Iterable[Path], action: Callable[[Path, ResultBuilder], T], builder: ResultBuilder
) -> dict[str, T]:
    """Return the action's value for each additional region. Raises OperatorError only after trying all of them."""
    results = {}
    failed = []
    for region in regions:
        builder.dialog.report_progress(f"continuing with the region {region.name}")
        own = ResultBuilder(builder.dialog)
        try:
            results[region.name] = action(region, own)
        except OperatorError as error:
            own.add(Result(headlines=[Remark(error.problem, [*error.details, error.next_step])]))
            failed.append(region.name)
        finally:
            builder.add(_name_region(own.result, region.name))
    if failed:
        raise OperatorError(
            f"the command failed in {', '.join(failed)}, and took effect in the other regions",
            "correct that, and run it again",
        )
    return results


def _name_region(result: Result, name: str) -> Result:
    def add_name(remarks: Iterable[Remark]) -> list[Remark]:
        return [Remark(f"region {name}: {remark.text}", remark.details) for remark in remarks]

    return replace(result, headlines=add_name(result.headlines), remarks=add_name(result.remarks))
