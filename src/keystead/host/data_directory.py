"""The data directory, which holds everything that Keystead stores on one host.

It is the working directory of every service, and paths in configuration files are relative to it. It can therefore be
moved, and socket paths stay below the kernel's length limit.
"""

import os
import re
import shlex
from collections.abc import Iterable, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final

import msgspec

from keystead.core.format_level import MAX_SUPPORTED_FORMAT_LEVEL
from keystead.errors import ForbiddenError, OperatorError, UsageError
from keystead.host import builtin_database
from keystead.host.config.toml_io import dump, load
from keystead.host.defaults import DEFAULT_DATA_DIRECTORY as DEFAULT_DATA_DIRECTORY  # noqa: PLC0414 - commands import it from here
from keystead.host.os_errors import advise_on_os_error
from keystead.host.safe_paths import require_own_directory
from keystead.host.system import HostDisk, fsync_directory
from keystead.host.volumes import require_mounted
from keystead.identifiers import PARTITION, is_account_id, is_region
from keystead.primitives import presence

with suppress(ImportError):  # Windows has none, but loads this module for the help texts of commands
    import fcntl

DEFAULT_ACCOUNT: Final = "000000000000"
DEFAULT_REGION: Final = "us-east-1"

RUN_DIRECTORY: Final = Path("run")
LOG_DIRECTORY: Final = Path("logs")
DOMAIN_DIRECTORY: Final = Path("domain")
PRUNED_TOKENS_DIRECTORY: Final = "pruned-tokens"
"""In the coordinator's directory. Nothing reads it, and backups leave it out."""
KEPT_RECEIPTS_DIRECTORY: Final = "kept-receipts"
"""In the coordinator's directory. Backups leave out these copies of complete receipts, which would inflate each one."""
RECOVERY_COPY_DIRECTORY: Final = Path("before-recovery")
"""Holds the copies of the database that ``keystead repository recover`` saves."""
MIGRATION_COPY_DIRECTORY: Final = "before-migration"
"""In the coordinator's directory. Holds the files that a migration has changed, which backups leave out."""
GROWTH_DIRECTORY: Final = Path("run/growing")
"""Exists while ``keystead host grow`` is unfinished. Until the switch, the host's database server is that command's."""
SQLITE_FILE: Final = Path("repository.sqlite")
CREDENTIALS_FILE: Final = Path("credentials")
REGIONS_DIRECTORY: Final = Path("regions")
"""Holds a data directory for each additional region. Services that all regions share use the top directory."""
OBJECT_STORE_DIRECTORY: Final = Path("object-store")
"""Directory of the embedded object store, in the first region's directory."""
OBJECT_STORE_KEY_FILE: Final = OBJECT_STORE_DIRECTORY / "access-key"
"""File with two lines: the object store's access key ID and its secret."""
OBJECT_STORE_READER_CREDENTIALS_FILE: Final = OBJECT_STORE_DIRECTORY / "read-only-access-key"
"""File in the same format with a read-only access key, for ``keystead objects decrypt``."""
INSTALLATION_FILE: Final = Path("installation.toml")
_REGION_MARKER_PREFIX: Final = "has-region-"
_LOCK_FILE: Final = "lock"
GIT_IGNORE_FILE: Final = ".gitignore"
_DIRECTORY_MODE: Final = 0o700
_INITIALIZATION_IN_PROGRESS_FILE: Final = f"{INSTALLATION_FILE}.new"
"""Exists while the first start is in progress. Its last step renames this file to ``INSTALLATION_FILE``."""
_PATHS_CREATED_BY_INITIALIZATION: Final = frozenset(
    {
        str(RUN_DIRECTORY),
        str(LOG_DIRECTORY),
        str(DOMAIN_DIRECTORY),
        str(SQLITE_FILE),
        f"{SQLITE_FILE}-wal",
        f"{SQLITE_FILE}-shm",
        str(CREDENTIALS_FILE),
        str(REGIONS_DIRECTORY),
        _INITIALIZATION_IN_PROGRESS_FILE,
        "modules.toml",
        "application.json",
        "coordinator",
        "authentication",
        "cryptography",
        "storage",
        "identity",
        "kmip",
        "keystores",
        "link",
        "audit",
        "events",
        "hosts",
        "operator",
    }
)
_NUMBERED_SERVICE_PATTERN: Final = re.compile(r"(module|device)-[0-9]+")


class Installation(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The settings chosen when the data directory was initialized (at the first start).

    The file is written last, so its presence shows that the initialization is complete.
    """

    account_id: str
    region: str
    domain: str
    """The domain ID in hexadecimal."""
    repository: str | None = None
    """URL of the PostgreSQL database with the repository; None for the SQLite file in the data directory."""
    format_level: int = 0
    """The version number of the stored formats, set once no older Keystead version may use the data; 0 until then.

    Versions 0.1.0 and 0.2.0 do not know this field, so their ``keystead up`` rejects the directory. That is intended:
    such a version would otherwise keep running, although its coordinator cannot use the upgraded database.
    """


class RegionDirectory(msgspec.Struct, frozen=True):
    """A region and its directory. The first region uses the data directory itself."""

    region: str
    directory: Path
    """Relative to the data directory."""

    @property
    def is_initial_region(self) -> bool:
        """Whether this is the region with which the installation was created."""
        return self.directory == Path()


class MissingRegion(msgspec.Struct, frozen=True):
    """An additional region that has existed, and whose directory is gone or empty."""

    region: str
    data: Path
    """The main data directory."""

    @property
    def problem(self) -> str:
        """The message that names the region and its directory."""
        return f"the data of the region {self.region} is missing from {self.data / REGIONS_DIRECTORY / self.region}"

    @property
    def next_step(self) -> str:
        """How to bring the region back, or to give it up."""
        marker = shlex.quote(str(self.data / f"{_REGION_MARKER_PREFIX}{self.region}"))
        return (
            "put that directory back, or restore its backup there. "
            f"To give up its keys, omit its --region from now on, and run: rm {marker}"
        )


def find_main_data_directory(data: Path) -> Path:
    """Return the main data directory, given either that directory or the subdirectory of an additional region."""
    regions = data.absolute().parent
    return regions.parent if regions.name == str(REGIONS_DIRECTORY) else data


def read_region_installations(data: Path) -> dict[Path, Installation]:
    """Return the settings of a data directory and then of its additional regions; raises OperatorError."""
    regions = DataDirectory(data).list_additional_regions()
    directories = [data, *(data / REGIONS_DIRECTORY / region for region in regions)]
    return {path: found for path in directories if (found := DataDirectory(path).read_installation())}


def read_host_installations(data: Path) -> dict[Path, Installation]:
    """Return the settings of all regions of a host, given the directory of any of them; raises OperatorError."""
    return read_region_installations(find_shared_services_directory(data))


def find_shared_services_directory(data: Path) -> Path:
    """Return the data directory with the services that all regions share, such as the authentication service."""
    main = find_main_data_directory(data.resolve())
    return main if main != data.resolve() and presence.exists(main / INSTALLATION_FILE) else data


def locate_repository(data: Path) -> str:
    """Return the location of a data directory's key database: the path of a SQLite file, or a PostgreSQL URL."""
    installation = DataDirectory(data).read_installation()
    if installation is None or installation.repository is None:
        return str(data / SQLITE_FILE)
    # The stored URL has the authentication service's credentials, and in the built-in PostgreSQL cluster that user
    # cannot read the key tables. So use the coordinator's credentials if they are readable.
    coordinator = (data / "coordinator").absolute()
    # Root may be acting as a service's user, which changes only its effective ID.
    is_readable = os.access(coordinator, os.R_OK, effective_ids=True)
    if builtin_database.is_builtin_url(installation.repository) and is_readable:
        return builtin_database.build_client_url(coordinator)
    return installation.repository


def list_region_directories(regions: Sequence[str]) -> tuple[RegionDirectory, ...]:
    """Return the directory of each region. ``regions`` must begin with the installation's original region."""
    return tuple(
        RegionDirectory(region, REGIONS_DIRECTORY / region if number else Path())
        for number, region in enumerate(regions)
    )


class DataDirectory(msgspec.Struct, frozen=True):
    """A data directory; ``path`` is absolute."""

    path: Path

    def prepare(self) -> None:
        """Create the directory if necessary, and make it accessible only to this user.

        Raises ForbiddenError if it belongs to another user or contains files that Keystead did not create, and
        UsageError if its path is not UTF-8.
        """
        if not _is_utf8(self.path):  # the path is passed to the supervisor as JSON
            advice = "rename the directory" if os.path.lexists(self.path) else "choose another directory with --data"
            raise UsageError(f"the path {os.fsencode(self.path)!r} is not UTF-8", advice)
        require_mounted(self.path)
        try:
            self.path.mkdir(mode=_DIRECTORY_MODE, parents=True, exist_ok=True)
            require_own_directory(self.path)
            if not presence.exists(self.path / INSTALLATION_FILE):
                self._list_files_left_by_interrupted_setup()
            self.path.chmod(_DIRECTORY_MODE)
        except OSError as error:
            advice = advise_on_os_error(error)
            if self._is_known_to_have_no_installation():
                advice = "for a new installation, choose another directory with --data"
            raise OperatorError(f"cannot use {self.path}: {error.strerror}", advice) from None

    def _is_known_to_have_no_installation(self) -> bool:
        try:
            return not any(self.path.iterdir())
        except OSError as error:  # a failing disk, or a directory that this user may not read, can hide keys
            return isinstance(error, FileNotFoundError | NotADirectoryError)

    def lock(self) -> int:
        """Lock the directory, and return the file descriptor that holds the lock until this process ends.

        Raises ForbiddenError if another process holds the lock.
        """
        descriptor = os.open(self.path / _LOCK_FILE, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
        try:
            fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            os.close(descriptor)
            raise ForbiddenError(
                f"the data directory {self.path} is in use by another keystead process",
                "use or stop that process. Only for a second installation, with other keys, "
                "choose another directory with --data (or with 'make up DATA=DIRECTORY')",
            ) from None
        return descriptor

    def read_installation(self) -> Installation | None:
        """Return the settings that the directory was initialized with; None if the initialization is not complete.

        Raises ForbiddenError if a newer version has used the directory.
        """
        path = self.path / INSTALLATION_FILE
        record = load(path, Installation) if presence.exists(path) else None
        if record is not None and record.format_level > MAX_SUPPORTED_FORMAT_LEVEL:
            raise ForbiddenError(
                f"a newer version of keystead has used {self.path}",
                "upgrade Keystead to the version that last used this directory",
            )
        return record

    def list_additional_regions(self) -> tuple[str, ...]:
        """Return the additional regions that are fully initialized, sorted by name; raises OSError."""
        parent = self.path / REGIONS_DIRECTORY
        directories = map(DataDirectory, sorted(parent.iterdir()) if presence.is_dir(parent) else [])
        return tuple(entry.path.name for entry in directories if entry.read_installation() is not None)

    def list_missing_regions(self) -> list[MissingRegion]:
        """Return the additional regions whose data is gone, although nobody has given them up; raises OSError."""
        present = self.list_additional_regions()
        markers = sorted(presence.glob(self.path, f"{_REGION_MARKER_PREFIX}*"))
        # A write that was interrupted leaves a file with a suffix.
        names = [marker.name.removeprefix(_REGION_MARKER_PREFIX) for marker in markers if not marker.suffix]
        return [MissingRegion(name, self.path) for name in names if name not in present]

    def check_regions(self, regions: Iterable[str]) -> None:
        """Raise OperatorError if a region is missing, or if one of ``regions`` is new and cannot have its name.

        A start would create a missing region empty, or declare it lost. AWS SDKs remove ``fips-`` from a name, so no
        signature would be valid.
        """
        for missing in self.list_missing_regions():
            raise ForbiddenError(missing.problem, missing.next_step)
        record = self.read_installation()
        known = {*self.list_additional_regions(), *([] if record is None else [record.region])}
        for region in regions:
            if region not in known and "fips-" in region:
                raise UsageError(
                    f"the region name {region!r} cannot be used, because AWS SDKs remove 'fips-' from it",
                    "pass a name without 'fips-' to --region",
                )

    def remember_regions(self) -> None:
        """Durably record the names of the additional regions outside their directories, which can go missing."""
        for region in self.list_additional_regions():
            if not presence.exists(self.path / (marker := f"{_REGION_MARKER_PREFIX}{region}")):
                HostDisk(self.path).write(marker, b"")

    def begin_initialization(self) -> None:
        """Durably record that initialization has begun, and remove the leftovers of an interrupted attempt.

        Raises ForbiddenError if the directory contains files that Keystead did not create.
        """
        import shutil  # noqa: PLC0415 - loads three compression libraries, which no other start needs

        remainder = self._list_files_left_by_interrupted_setup()
        self._write_initialization_marker("")
        fsync_directory(self.path)
        for name in sorted(remainder - {_INITIALIZATION_IN_PROGRESS_FILE}):
            path = self.path / name
            if presence.is_dir(path):
                shutil.rmtree(path)
            else:
                path.unlink()

    def complete_initialization(self, installation: Installation) -> None:
        """Durably record that the initialization of the directory is complete."""
        self._write_initialization_marker(dump(installation))
        (self.path / _INITIALIZATION_IN_PROGRESS_FILE).rename(self.path / INSTALLATION_FILE)
        fsync_directory(self.path)

    def replace_installation_record(self, installation: Installation) -> None:
        """Durably replace the installation record."""
        HostDisk(self.path).write(str(INSTALLATION_FILE), dump(installation).encode())

    def record_format_level(self, level: int) -> None:
        """Make ``keystead up`` refuse this directory in the versions that cannot read this format level."""
        installation = self.read_installation()
        if installation is not None and installation.format_level < level:
            self.replace_installation_record(msgspec.structs.replace(installation, format_level=level))

    def _list_files_left_by_interrupted_setup(self) -> set[str]:
        """Return the names of the files that an interrupted initialization left behind.

        No user had credentials yet, so no key can have been created, and the files are safe to delete. Raises
        ForbiddenError if the directory has other contents, such as keys without an installation record.
        """
        ignored = {_LOCK_FILE, GIT_IGNORE_FILE, "keystead.toml", presence.LOST_AND_FOUND_DIRECTORY}
        names = {entry.name for entry in self.path.iterdir()} - ignored
        ours = {
            entry
            for entry in names
            if _INITIALIZATION_IN_PROGRESS_FILE in names and _is_file_created_on_first_start(entry)
        }
        if self.list_additional_regions():  # it was restored, and has keys
            ours -= {str(REGIONS_DIRECTORY)}
        foreign = sorted(names - ours)
        if foreign:
            raise ForbiddenError(
                f"{self.path} is not empty and has no {INSTALLATION_FILE}: it holds {', '.join(foreign[:5])}",
                f"if it has keys, restore {INSTALLATION_FILE} from a backup; "
                "for a new installation, choose an empty directory with --data",
            )
        return names

    def _write_initialization_marker(self, content: str) -> None:
        with (self.path / _INITIALIZATION_IN_PROGRESS_FILE).open("w") as file:
            file.write(content)
            file.flush()
            os.fsync(file.fileno())


def _is_file_created_on_first_start(name: str) -> bool:
    return name in _PATHS_CREATED_BY_INITIALIZATION or _NUMBERED_SERVICE_PATTERN.fullmatch(name) is not None


def _is_utf8(path: Path) -> bool:
    try:
        str(path).encode()
    except UnicodeEncodeError:
        return False
    return True


def check_account_and_regions(account_id: str, regions: Sequence[str]) -> None:
    """Raise UsageError unless the account ID and the region names are well-formed."""
    if not is_account_id(account_id):
        raise UsageError(f"{account_id!r} is not an account id", "pass twelve digits to --account-id")
    for region in regions:
        if not is_region(region):
            raise UsageError(
                f"{region!r} is not a region of the partition {PARTITION}",
                "give a name such as us-east-1 with --region",
            )
