"""What a command has to declare. ``table.py`` has one such row for each command."""

from enum import Enum, auto
from typing import NamedTuple


class Place(Enum):
    """Where a command runs, and thereby which options name its installation."""

    ANY_COMPUTER = auto()
    """It has no installation, and also runs on macOS and Windows."""
    CLIENT = auto()
    """It reaches the service through an AWS profile, also from macOS and Windows."""
    ANY_LINUX = auto()
    """Its arguments name all that it acts on."""
    DATA = auto()
    """It uses a data directory."""
    OPERATOR = auto()
    """It uses a data directory, and signs with an operator's key, by default the one in that directory."""
    IDENTITIES = auto()
    """It uses the users and roles of a data directory."""
    IAM = auto()
    """As ``IDENTITIES``. With ``--iam``, it is a client of the identity service."""
    DOCUMENTS = auto()
    """It uses the domain's public documents, from a data directory or from a copy."""
    PORTABLE_DOCUMENTS = auto()
    """As ``DOCUMENTS``, and it also runs on macOS and Windows."""
    PRODUCTION = auto()
    """It acts on the production host below ``--root``."""
    MACHINE = auto()
    """It acts on the production host that runs it. Advice for it names no installation."""


class Effect(Enum):
    """What a command changes, and what a second run does."""

    READS = auto()
    WRITES_FILES = auto()
    """It writes its output files, and leaves the installation as it is."""
    CHANGES_ON_REQUEST = auto()
    """As ``READS``, but an option such as ``--acknowledge`` brings about a state, as with ``CHANGES``."""
    CHANGES = auto()
    """It brings about a state. If that holds already, it changes nothing and succeeds."""
    ACTS_AGAIN = auto()
    """Its purpose is to act each time."""
    SERVES = auto()
    """It runs until it is stopped, or another program runs it. It has no result."""


class Regions(Enum):
    """Which regions of a host a command covers."""

    ONE = auto()
    """The selected region, if the command has an installation."""
    SHARED = auto()
    """It uses what all regions share, which is in the directory of the first."""
    ALL = auto()
    """Each region in turn. If one is missing, the result is incomplete."""
    ON_REQUEST = auto()
    """As ``ONE``, but as ``ALL`` with an option that traces a theft: ``--access-key`` or ``--exposed-at``."""


class Kubernetes(Enum):
    """How a command runs with ``--namespace``."""

    NO_CLUSTER = auto()
    DIRECT = auto()
    """On the operator's computer. It asks for the selected cluster itself."""
    MIRROR = auto()
    """On the operator's computer, because it signs or verifies. A mirror is its data directory."""
    TRAILS = auto()
    """As ``MIRROR``, and it reads the pods' audit trails."""
    COORDINATOR = auto()
    """In a coordinator's pod, because it needs the database or that service's files."""
    AUTHENTICATION = auto()
    """In a pod of the authentication service, because it needs that service's files or audit trail."""


class Accepts(Enum):
    """The data that a command may run on. Each kind is narrower than the one before it."""

    ANY_DATA = auto()
    """The command is a client, reads only local files, or deals with a clone itself (``spec/clones.md``)."""
    OLD_DATA = auto()
    """No clone that has the original's database. The data may lack its migration."""
    MIGRATED = auto()
    """The data also has a format level that this version writes."""
    ORIGINAL = auto()
    """No clone at all, because its services would afterwards share something with the original."""


class Command(NamedTuple):
    """The facts about one command. None has a default, so that none can be forgotten."""

    name: str
    place: Place
    effect: Effect
    regions: Regions
    kubernetes: Kubernetes
    accepts: Accepts
    is_everyday: bool
    """Whether ``keystead --help`` lists it. Its own help then has an example."""
    imports_lazily: bool
    """Whether it loads modules only when it uses them, which makes a short command faster from Python 3.15 on.

    A service, and a command that changes its user or upgrades the program, may be unable to read them by then.
    """

    @property
    def changes_installation(self) -> bool:
        """Whether it matters that the command could reach the wrong installation."""
        return self.effect not in {Effect.READS, Effect.WRITES_FILES, Effect.CHANGES_ON_REQUEST}

    @property
    def is_for_production(self) -> bool:
        """Whether the command acts on the production host, whatever directory the shell has selected."""
        return self.place in {Place.PRODUCTION, Place.MACHINE}

    @property
    def is_portable(self) -> bool:
        """Whether the command also runs on macOS and Windows."""
        return self.place in {Place.ANY_COMPUTER, Place.CLIENT, Place.PORTABLE_DOCUMENTS}
