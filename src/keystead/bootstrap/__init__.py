"""The entry point of each service: builds the process's components from its configuration, and runs them.

``runtime`` has the code that entry points share. ``supervisor`` is what ``keystead up`` runs.
"""

from enum import StrEnum
from typing import Self


class RoleName(StrEnum):
    """The name of a service, as in ``keystead serve NAME``, with the module that has its entry point.

    The names repeat those in the table of services, so that a security module does not have to load the table.
    """

    recipe: str

    def __new__(cls, name: str, recipe: str = "") -> Self:
        """Create a member. The entry point's module has the same name as the service unless one is given."""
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
