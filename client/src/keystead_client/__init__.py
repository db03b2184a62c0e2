"""A key for each tenant in Keystead. Only the names in ``__all__`` are public."""

from keystead_client._errors import BatchError, DecryptionError, NoKeyError
from keystead_client._tenants import Tenants

__all__ = ["BatchError", "DecryptionError", "NoKeyError", "Tenants"]
