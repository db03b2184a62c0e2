"""Re-encrypts bucket records (each bucket's owner, policy and settings) under the newest key, for storage services."""

from collections.abc import Callable

from keystead.core.identities.store import SealingKeys
from keystead.core.objects.buckets import reencrypt_bucket_record
from keystead.core.ports import Randomness
from keystead.core.protocols.authentication import ResealBucketRecordsRequest, ResealBucketRecordsResponse
from keystead.identifiers import OperatorId


class BucketRecordReencrypter:
    """Re-encrypts bucket records for storage services, and tracks their reported progress. Owned by one thread."""

    def __init__(self, keys: Callable[[], SealingKeys], randomness: Randomness) -> None:
        """``keys`` returns the keys that seal bucket records."""
        self._keys = keys
        self._randomness = randomness
        self.reported_generations: dict[OperatorId, int] = {}
        """For each storage service that has reported since startup, the oldest key generation that its records need."""

    def reseal(self, request: ResealBucketRecordsRequest, operator: OperatorId) -> ResealBucketRecordsResponse:
        """Re-encrypt the bucket records in the request under the newest version of their encryption key.

        The request also reports the oldest key version that the storage service still needs. This report is used to
        decide when old key versions can be dropped. A service that sends a false report can make its own records
        unreadable, but not those of other services.
        """
        keys = self._keys()
        self.reported_generations[operator] = min(request.generation, keys[0].generation)
        records = tuple(
            [reencrypt_bucket_record(sealed, name, keys, self._randomness) for name, sealed in request.records]
        )
        return ResealBucketRecordsResponse(keys[0].generation, records)
