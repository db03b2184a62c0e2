"""Reseals bucket records under the newest key, for the storage services that store them."""

from collections.abc import Callable

from keystead.core.identities.store import SealingKeys
from keystead.core.objects.buckets import reseal_bucket
from keystead.core.ports import Randomness
from keystead.core.protocols.authentication import ResealRecordsRequest, ResealRecordsResponse
from keystead.identifiers import OperatorId


class RecordResealer:
    """Reseals records for storage services, and tracks the progress that they report. Owned by one thread."""

    def __init__(self, keys: Callable[[], SealingKeys], randomness: Randomness) -> None:
        """``keys`` returns the keys that seal bucket records."""
        self._keys = keys
        self._randomness = randomness
        self.reported_generations: dict[OperatorId, int] = {}
        """For each storage service that has reported since startup, the oldest key generation that its records need."""

    def reseal(self, request: ResealRecordsRequest, operator: OperatorId) -> ResealRecordsResponse:
        """Return the replacements for the records in the request.

        The reported generation only determines when an old key is dropped, so a false report loses only the storage
        service's own records.
        """
        keys = self._keys()
        self.reported_generations[operator] = min(request.generation, keys[0].generation)
        records = tuple([reseal_bucket(sealed, name, keys, self._randomness) for name, sealed in request.records])
        return ResealRecordsResponse(keys[0].generation, records)
