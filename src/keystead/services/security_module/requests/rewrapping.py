"""Rewraps key records under the newest domain key, for the coordinator. Their content does not change."""

import msgspec
from msgspec.structs import replace

from keystead.core.keys.metadata import encode
from keystead.core.keys.next_state import token_fields
from keystead.core.keys.record import KeyChange, KeyRecord, OpenedKey, TokenChange
from keystead.core.ports import Buffer
from keystead.core.protocols.module_session.rewrapping import RestingKey, RewrappedKey, decode_rewrap, encode_rewrapped
from keystead.core.tokens.envelope import named_domain_key
from keystead.errors import DeviceUnavailable, Refusal
from keystead.identifiers import DomainKeyId
from keystead.primitives.digest import sha256
from keystead.services.security_module.requests.frame import run_stage
from keystead.services.security_module.vault.vault import DomainVault


class RecordRewrapper:
    """Executes the coordinator's rewrap frames. Owned by the event loop; a frame runs without yielding to it."""

    def __init__(self, vault: DomainVault) -> None:
        """Use this vault for all sealing and opening."""
        self._vault = vault
        self._served = 0

    def work(self, content: Buffer, served: int) -> bytearray:
        """Rewrap a frame of records, and return the response; raises FormatError, NoDomain.

        ``served`` is the number of customers' requests since the process started. The coordinator slows down when it
        grows.
        """
        newest = self._vault.newest
        opened = run_stage(self._opened, decode_rewrap(content).records, RewrappedKey, _refused)
        rewrapped = run_stage(lambda key: self._rewrap_tokens(key, newest), opened, RewrappedKey, _refused)
        outcomes = run_stage(lambda key: self._rewrap_head(key, newest), rewrapped, RewrappedKey, _refused)
        meanwhile, self._served = served - self._served, served
        return bytearray(encode_rewrapped(tuple(outcomes), meanwhile))

    def _opened(self, key: RestingKey) -> OpenedKey:
        return self._vault.open_record(KeyRecord(key.head, key.tokens, {}))

    def _rewrap_tokens(self, key: OpenedKey, newest: DomainKeyId) -> "_RewrappedTokens":
        """Rewrap the key's tokens. Tokens of a key that is marked for shredding stay under the old domain key."""
        # ``key.token`` raises for a missing token. Skipping it would lose the key together with the old domain key.
        elsewhere = [
            version.number
            for version in key.metadata.materials
            if version.is_there and named_domain_key(key.token(version.number)) != newest
        ]
        # Shredding depends on this: the tokens become unreadable when the old domain key is dropped.
        if key.metadata.shredded:
            return _RewrappedTokens(key, (), left_behind=bool(elsewhere))
        return _RewrappedTokens(
            key, tuple([self._vault.rewrap_token(key, number) for number in elsewhere]), left_behind=False
        )

    def _rewrap_head(self, rewrapped: "_RewrappedTokens", newest: DomainKeyId) -> RewrappedKey:
        """Rewrap the metadata record, which names the new tokens."""
        key, tokens = rewrapped.key, rewrapped.tokens
        if not tokens and named_domain_key(key.sealed) == newest:
            return RewrappedKey(left_behind=rewrapped.left_behind)
        metadata = key.metadata
        # The generation stays: the key itself has not changed.
        sealed = self._vault.seal_head(
            encode(replace(metadata, **token_fields(metadata, tokens)) if tokens else metadata)
        )
        replaces = sha256(key.sealed)
        change = KeyChange(
            metadata.key_id, metadata.account, metadata.region, replaces, sealed.head, sealed.domain_key, tokens
        )
        return RewrappedKey(change, rewrapped.left_behind)


class _RewrappedTokens(msgspec.Struct, frozen=True, gc=False):
    """A key whose tokens are rewrapped."""

    key: OpenedKey
    tokens: tuple[TokenChange, ...]
    left_behind: bool


def _refused(_place: int, error: Exception) -> RewrappedKey:
    """Return the outcome of a rejected record.

    Any other error fails the whole frame, as does the loss of the device.
    """
    if not isinstance(error, Refusal) or isinstance(error, DeviceUnavailable):
        raise error
    return RewrappedKey(refused=error.number)
