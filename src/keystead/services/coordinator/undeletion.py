"""Stores the keys that a module brings back at a quorum's request (``spec/undeletion.md``, section 3)."""

import asyncio
from collections.abc import Awaitable, Callable, Iterable
from contextlib import suppress

from msgspec.structs import replace

from keystead import errors
from keystead.core.audit.unstored_changes import choose_correction_code
from keystead.core.domain.change_request import DeletedKey, DropDomainKey, UndeleteKeys
from keystead.core.domain.domain_token import hash_token
from keystead.core.domain.succession import verify_approved_change
from keystead.core.keys.record import ALIASES_ATTACHMENT, KeyRecord
from keystead.core.keys.repository import KeyReader, KeyWriter
from keystead.core.ports import Clock
from keystead.core.protocols.module_session import messages
from keystead.identifiers import AliasName, KeyId
from keystead.services.coordinator.installation.ledger import DomainTokenChain
from keystead.services.coordinator.key_maintenance import ModuleControlConnection


class KeyUndeleter:
    """Carries out approved requests to undelete keys. Used on the event loop."""

    def __init__(
        self,
        ledger: DomainTokenChain,
        reader: KeyReader,
        writer: KeyWriter,
        modules: Iterable[ModuleControlConnection],
        clock: Clock,
    ) -> None:
        """Iterating over ``modules`` yields the modules that are currently configured."""
        self._ledger = ledger
        self._reader = reader
        self._writer = writer
        self._modules = modules
        self._clock = clock
        self.check_key: Callable[[KeyId], Awaitable[None]] | None = None
        """Blocks a key if it was rolled back."""

    async def undelete_keys(self, approved: bytes) -> int:
        """Undelete the keys of an approved request one at a time, and return the domain version.

        The call can be repeated. After a Refusal, PeerUnavailable or RepositoryError, earlier keys stay undeleted.
        """
        state, position = self._ledger.installed
        change = verify_approved_change(state, position.hash, approved, self._clock.now(), UndeleteKeys)
        if self._ledger.abandonment_proofs:
            await asyncio.gather(*[self._end_abandoned_promise(module) for module in self._modules])
        for deleted in change.keys:
            await self._undelete_key(deleted, approved)
        return state.version

    async def _undelete_key(self, deleted: DeletedKey, approved: bytes) -> None:
        record = await self._read_current_record(deleted)
        _, response = await self._call_module(messages.InspectDeletion(record))
        deletion = messages.expect_response(messages.DeletionResponse, response)
        if not deletion.date:
            return  # already undeleted
        taken = await self._find_taken_entries(deleted, deletion.index_entries)
        self._require_no_drop_in_progress()
        module, response = await self._call_module(messages.UndeleteKey(approved, record, taken))
        result = messages.expect_response(messages.UndeletedKeyResponse, response)
        # That module has withdrawn its offer. The others must too, because a signed drop may park that module.
        await asyncio.gather(*[self._withdraw_offer(other) for other in self._modules])
        try:
            await self._writer.apply(result.change)
        except errors.RepositoryError as error:
            await _notify(module, messages.ReportChangeResult(result.ticket, choose_correction_code(error)))
            if isinstance(error, errors.DuplicateError):
                raise errors.StateMismatch(f"another KMIP object has taken the ID or a name of {deleted.key}") from None
            raise
        await _notify(module, messages.ReportChangeResult(result.ticket, ""))
        # A module that has seen the new record accepts the tombstone neither for a replay nor for a receipt.
        announcement = messages.InspectDeletion(KeyRecord(result.change.keys[0].head, {}, {}))
        await asyncio.gather(*[_notify(module, announcement) for module in self._modules])

    def _require_no_drop_in_progress(self) -> None:
        """Raise StateMismatch during a drop, which a module could not install without its offer."""
        pending = self._ledger.installation_in_progress
        if pending is not None and isinstance(pending.successor.request.change, DropDomainKey):
            raise errors.StateMismatch(
                f"version {pending.position.version}, which drops a domain key, is being installed; "
                "to keep a key that the drop destroys, have a quorum abandon that version first"
            )

    async def _end_abandoned_promise(self, module: ModuleControlConnection) -> None:
        """Free a module from its promise of an abandoned token, which would keep it from withdrawing its offer."""
        proof = self._ledger.abandonment_proofs.get(await _fetch_hash_of_latest_token(module))
        if proof is not None:
            await _notify(module, messages.PromiseSuccessor(proof.token, proof))

    async def _withdraw_offer(self, module: ModuleControlConnection) -> None:
        _, installed = self._ledger.installed
        # A module that is behind may need its offer's private key to install the tokens that it has missed.
        if await _fetch_hash_of_latest_token(module) == installed.hash:
            await _notify(module, messages.MakeOffer(b""))

    async def _read_current_record(self, deleted: DeletedKey) -> KeyRecord:
        """Raise KeyRolledBack for an old tombstone, which the owner may have made final since."""
        if self.check_key is not None:
            await self.check_key(deleted.key_id)
        record = await self._reader.get_record(deleted.key_id, deleted.owner)
        if record is None:
            raise errors.StateMismatch(f"the database has no record of {deleted.key}")
        return replace(record, attachments={ALIASES_ATTACHMENT: record.attachments.get(ALIASES_ATTACHMENT, b"")})

    async def _find_taken_entries(self, deleted: DeletedKey, entries: Iterable[AliasName]) -> tuple[AliasName, ...]:
        targets = {entry: await self._reader.resolve_alias(*deleted.owner, entry) for entry in entries}
        return tuple(entry for entry, target in targets.items() if target not in {None, deleted.key_id})

    async def _call_module(self, request: messages.Request) -> tuple[ModuleControlConnection, messages.Response]:
        """Return the first module that can answer, and its response.

        A verdict on the record stands. Otherwise a module that has just restarted would overrule one that knows better.
        """
        failure: errors.KeysteadError = errors.PeerUnavailable("no module is configured")
        for module in self._modules:
            try:
                return module, await module.send_admin_request(request)
            except errors.DeletionIsFinal, errors.PromiseBroken, errors.RecordError, errors.StateMismatch:
                raise
            except (errors.PeerUnavailable, errors.Refusal) as error:
                failure = error
        raise failure


async def _fetch_hash_of_latest_token(module: ModuleControlConnection) -> bytes:
    """Return the hash of the token that a module has promised, or else installed; empty if it does not say."""
    try:
        response = await module.send_admin_request(messages.ReadPromised())
        return hash_token(messages.expect_response(messages.DomainTokenResponse, response).token)
    except errors.PeerUnavailable, errors.Refusal:
        return b""


async def _notify(module: ModuleControlConnection, request: messages.Request) -> None:
    with suppress(errors.PeerUnavailable, errors.Refusal):
        await module.send_admin_request(request)
