"""Re-encrypts (rewraps) key records under the newest domain key, for the coordinator. Their content does not change."""

import msgspec
from msgspec.structs import replace

from keystead.core.keys.metadata import encode_metadata
from keystead.core.keys.next_state import build_material_digest_fields
from keystead.core.keys.record import KeyChange, KeyRecord, KeyTokenChange, VerifiedKeyRecord
from keystead.core.ports import Buffer
from keystead.core.protocols.module_session.rewrapping import (
    KeyRewrapResult,
    WrappedKeyRecord,
    decode_rewrap_request,
    encode_rewrap_response,
)
from keystead.core.tokens.envelope import read_domain_key_id
from keystead.errors import DeviceUnavailable, Refusal
from keystead.identifiers import DomainKeyId
from keystead.primitives.digest import sha256
from keystead.services.security_module.requests.frame import apply_stage_to_each_item
from keystead.services.security_module.requests.records import RollbackGuard
from keystead.services.security_module.vault.vault import DomainVault


class RecordRewrapper:
    """Executes the coordinator's requests to rewrap key records. Runs on the event loop without yielding to it."""

    def __init__(self, vault: DomainVault, rollback_guard: RollbackGuard) -> None:
        """Use this vault for all sealing and opening."""
        self._vault = vault
        self._rollback_guard = rollback_guard
        self._previous_request_count = 0

    def rewrap_records(self, content: Buffer, served: int) -> bytearray:
        """Rewrap the key records in one message from the coordinator, and return the response.

        ``served`` is the number of customer requests since the process started. The response reports how many of them
        arrived since the previous call, so that the coordinator can slow down while the module is busy. Raises
        FormatError, NoDomain.
        """
        newest = self._vault.newest_domain_key
        opened = apply_stage_to_each_item(
            self._open_record, decode_rewrap_request(content).records, KeyRewrapResult, _convert_error_to_outcome
        )
        rewrapped = apply_stage_to_each_item(
            lambda key: self._rewrap_key_material(key, newest), opened, KeyRewrapResult, _convert_error_to_outcome
        )
        outcomes = apply_stage_to_each_item(
            lambda key: self._rewrap_metadata(key, newest), rewrapped, KeyRewrapResult, _convert_error_to_outcome
        )
        new_requests, self._previous_request_count = served - self._previous_request_count, served
        return bytearray(encode_rewrap_response(tuple(outcomes), new_requests))

    def _open_record(self, key: WrappedKeyRecord) -> VerifiedKeyRecord:
        opened = self._vault.open_record(KeyRecord(key.head, key.tokens, {}))
        # Stops the repository (T6) from getting shredded material under a domain key that no receipt covers (L3).
        self._rollback_guard.require_current_state(opened.metadata)
        return opened

    def _rewrap_key_material(self, key: VerifiedKeyRecord, newest: DomainKeyId) -> _KeyWithRewrappedMaterial:
        """Re-encrypt the material of each key version under the newest domain key.

        A key that is being shredded is skipped, so that its material is destroyed together with the old domain key.
        """
        # ``get_token`` raises for a missing token. Skipping it would lose the key together with the old domain key.
        under_old_keys = [
            version.number
            for version in key.metadata.all_versions
            if version.has_material and read_domain_key_id(key.get_token(version.number)) != newest
        ]
        # Shredding depends on this: the tokens become unreadable when the old domain key is dropped.
        if key.metadata.shredded:
            return _KeyWithRewrappedMaterial(key, (), left_behind=bool(under_old_keys))
        return _KeyWithRewrappedMaterial(
            key, tuple([self._vault.rewrap_token(key, number) for number in under_old_keys]), left_behind=False
        )

    def _rewrap_metadata(self, rewrapped: _KeyWithRewrappedMaterial, newest: DomainKeyId) -> KeyRewrapResult:
        """Put the digests of a key's re-encrypted material into its metadata record, then re-encrypt the record."""
        key, tokens = rewrapped.key, rewrapped.tokens
        if not tokens and read_domain_key_id(key.sealed) == newest:
            return KeyRewrapResult(left_behind=rewrapped.left_behind)
        metadata = key.metadata
        # The generation stays: the key itself has not changed.
        sealed = self._vault.encrypt_metadata(
            encode_metadata(replace(metadata, **build_material_digest_fields(metadata, tokens)) if tokens else metadata)
        )
        replaces = sha256(key.sealed)
        change = KeyChange(
            metadata.key_id, metadata.account, metadata.region, replaces, sealed.head, sealed.domain_key, tokens
        )
        return KeyRewrapResult(change, rewrapped.left_behind)


class _KeyWithRewrappedMaterial(msgspec.Struct, frozen=True, gc=False):
    """A key whose material has been re-encrypted, but whose metadata record has not yet."""

    key: VerifiedKeyRecord
    tokens: tuple[KeyTokenChange, ...]
    left_behind: bool


def _convert_error_to_outcome(_index: int, error: Exception) -> KeyRewrapResult:
    """Return a failed result for a key record that was rejected, so that the other records are still rewrapped.

    Re-raises DeviceUnavailable and any error that is not a Refusal. These fail the whole rewrap request.
    """
    if not isinstance(error, Refusal) or isinstance(error, DeviceUnavailable):
        raise error
    return KeyRewrapResult(refusal_number=error.number)
