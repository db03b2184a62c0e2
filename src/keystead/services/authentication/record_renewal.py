"""Reseals bucket records under the newest key, for the storage services that store them."""

from collections.abc import Callable

from keystead.core.identities.sealing_keys import SealingKeys
from keystead.core.objects.buckets import renewed
from keystead.core.ports import Randomness
from keystead.core.protocols.authentication import RenewedRecords, RenewRecords
from keystead.identifiers import OperatorId


class RecordRenewalHandler:
    """Reseals records for storage services, and tracks the progress that they report. Owned by one thread."""

    def __init__(self, keys: Callable[[], SealingKeys], randomness: Randomness) -> None:
        """``keys`` returns the keys that seal bucket records."""
        self._keys = keys
        self._randomness = randomness
        self.told: dict[OperatorId, int] = {}
        """For each storage service that has reported since startup, the oldest key generation that its records need."""

    def renew(self, request: RenewRecords, operator: OperatorId) -> RenewedRecords:
        """Return the replacements for the records in the request.

        The reported generation only determines when an old key is dropped, so a false report loses only the storage
        service's own records.
        """
        keys = self._keys()
        self.told[operator] = min(request.generation, keys[0].generation)
        records = tuple([renewed(sealed, name, keys, self._randomness) for name, sealed in request.records])
        return RenewedRecords(keys[0].generation, records)
