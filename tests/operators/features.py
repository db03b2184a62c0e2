"""What an installation in a history can have."""

from enum import StrEnum
from itertools import product


class Feature(StrEnum):
    FILES = "root secrets in files"
    MEMORY = "root secrets in memory"
    HSM = "root secrets in an HSM"
    AUTOMATIC_BACKUPS = "automatic backups"
    SQLITE = "SQLite"
    POSTGRESQL = "PostgreSQL"
    RECOVERY_MEMBER = "a recovery member"
    KEY_STORE = "a key store"
    SECOND_REGION = "a second region"
    OBJECTS = "stored objects"
    RULES = "keys with rules"
    SIGNERS = "keys with signers"
    IMPORTED_MATERIAL = "imported material"
    SUSPENSION = "a suspended key"


Features = frozenset[Feature]
ALTERNATIVES = (
    (Feature.FILES, Feature.MEMORY, Feature.HSM),
    (Feature.AUTOMATIC_BACKUPS,),
    (Feature.SQLITE, Feature.POSTGRESQL),
)
"""An installation has exactly one feature of each group."""
KINDS_OF_KEYS = frozenset({Feature.RULES, Feature.SIGNERS, Feature.IMPORTED_MATERIAL, Feature.SUSPENSION})
"""These cost so little that every generated history has them."""
_OPTIONS = (Feature.RECOVERY_MEMBER, Feature.KEY_STORE, Feature.SECOND_REGION, Feature.OBJECTS)


def list_installations() -> list[Features]:
    """Return all combinations that the guides permit. Root secrets in memory need a recovery member."""
    with_and_without = [(option, None) for option in _OPTIONS]
    combinations = [KINDS_OF_KEYS.union(filter(None, chosen)) for chosen in product(*ALTERNATIVES, *with_and_without)]
    return [one for one in combinations if Feature.MEMORY not in one or Feature.RECOVERY_MEMBER in one]
