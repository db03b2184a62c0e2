"""Hides that an object does not exist from callers who may not list its bucket."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Final

from keystead.core.objects.missing_objects import LISTING_DENIED_MARKER, find_required_object
from keystead.errors import ServiceError
from keystead.services.storage.data_key_provider import DataKeyProvider, ReceivedRequest

_MISSING_OBJECT_CODES: Final = ("NoSuchKey", "NoSuchVersion")


@asynccontextmanager
async def hide_missing_object(key_provider: DataKeyProvider, received: ReceivedRequest) -> AsyncIterator[None]:
    """Raise AccessDenied in place of NoSuchKey and NoSuchVersion, unless the caller may list the bucket."""
    try:
        yield
    except ServiceError as error:
        if error.code in _MISSING_OBJECT_CODES and find_required_object(received.parsed) is not None:
            permitted = await key_provider.permit(received)
            if permitted.request.content == LISTING_DENIED_MARKER:
                raise ServiceError("AccessDenied", "Access Denied") from None
        raise
