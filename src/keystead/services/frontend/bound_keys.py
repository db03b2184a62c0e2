"""Reports the state of KMS keys in custom key stores to the key store service.

That service requests the keys one page at a time (``spec/key-store-requests.md``, section 4). This process reads their
records, and a security module returns their states. It stores nothing itself: the next round repeats any work that was
interrupted.
"""

import asyncio
from collections.abc import Callable
from typing import Final, Protocol

from keystead.core.keys.repository import SealedMetadataReader
from keystead.core.protocols.key_store_requests import BackingKeyMapping, parse_keys_to_reconcile
from keystead.core.protocols.module_session.messages import (
    KmsKeyStatusesResponse,
    ReportBoundKeys,
    Request,
    Response,
    expect_response,
)
from keystead.errors import KeysteadError
from keystead.identifiers import KeyId
from keystead.key_requests.ports import KeyStoreService

KEY_STATE_REPORT_INTERVAL_SECONDS: Final = 1.0


class SecurityModuleClient(Protocol):
    """The modules of one region."""

    async def send_admin_request(self, request: Request) -> Response:
        """Send a control request to one of the region's security modules, and return its response.

        Raises the Refusal that the module reports, or PeerUnavailable.
        """


class KeyStateReporter:
    """Tells the key store service the states of one region's KMS keys that are in custom key stores."""

    def __init__(
        self,
        reader: SealedMetadataReader,
        modules: SecurityModuleClient,
        key_stores: KeyStoreService,
        report: Callable[[str], None],
    ) -> None:
        """``report`` logs failures."""
        self._reader = reader
        self._modules = modules
        self._key_stores = key_stores
        self._report = report

    async def run(self) -> None:
        """Keep telling the key store service which of its KMS keys still exist, until cancelled."""
        bindings: tuple[BackingKeyMapping, ...] = ()
        while True:
            await asyncio.sleep(KEY_STATE_REPORT_INTERVAL_SECONDS)
            try:
                bindings = await self.send_states_to_key_store_service(bindings)
            except KeysteadError as error:
                bindings = ()
                self._report(f"{type(error).__name__}: {error}")

    async def send_states_to_key_store_service(
        self, bindings: tuple[BackingKeyMapping, ...]
    ) -> tuple[BackingKeyMapping, ...]:
        """Tell the key store service whether these KMS keys still exist.

        Returns the next page of keys whose state the service wants to know. Raises RepositoryUnavailable,
        PeerUnavailable, FormatError, or the Refusal that a security module reports.
        """
        call = ReportBoundKeys(tuple([(binding, await self._read_metadata_record(binding)) for binding in bindings]))
        request = expect_response(KmsKeyStatusesResponse, await self._modules.send_admin_request(call)).request
        return parse_keys_to_reconcile(await self._key_stores.send_request(request))

    async def _read_metadata_record(self, binding: BackingKeyMapping) -> bytes:
        """Return the sealed metadata record of a key; empty if there is no such key."""
        record = await self._reader.get_record(KeyId(binding.resource.rpartition("/")[2]))
        return b"" if record is None else record.head
