"""One recipe for each process: it constructs the parts of the process from its configuration, and runs them.

Recipes share ``configured``, which reads
identities and domains. ``supervisor`` is what ``keystead up`` runs.
"""

from enum import StrEnum
from typing import Self


class RoleName(StrEnum):
    """What operators call a process, as in ``keystead serve ROLE``. Its recipe has the name of the service.

    The names repeat those in the table of services, so that a security module does not have to load the table.
    """

    recipe: str

    def __new__(cls, name: str, recipe: str = "") -> Self:
        """Return the role with this name, and with a recipe of another name if there is one."""
        role = str.__new__(cls, name)
        role._value_ = name
        role.recipe = recipe or name
        return role

    MODULE = "module", "security_module"
    DEVICE = "device"
    COORDINATOR = "coordinator"
    AUTHENTICATION = "authentication"
    CRYPTOGRAPHY = "cryptography", "frontend"
    KEY_STORES = "keystores", "key_stores"
    STORAGE = "storage"
    IDENTITY = "identity"
    FETCHER = "fetcher"
    LINK = "link"
    AUDIT = "audit", "archiver"
    EVENTS = "events", "event_reader"
    DATABASE = "database"
    METRICS = "metrics"
