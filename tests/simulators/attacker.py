"""An attacker who tries to recover customers' keys from stolen copies of disks, tokens, records, logs and memory.

``Attacker`` tries each secret that it has on everything that the secret could open, and repeats that with what it found
until it finds nothing new. It knows every format and has unlimited time, but no information beyond the copies.
"""

import gc
import re
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from itertools import product
from types import BuiltinFunctionType, FunctionType, ModuleType

from keystead.core.domain import domain_token
from keystead.core.domain.domain_token import TokenBody
from keystead.core.keys import metadata as head
from keystead.core.keys.metadata import KeyMetadata
from keystead.core.keys.record import KeyRecord
from keystead.core.protocols import root_escrow as root_keeping
from keystead.core.replication import message as replication_message
from keystead.core.tokens import key_token
from keystead.core.tokens.ciphertext_blob import CiphertextBlob
from keystead.core.tokens.envelope import Envelope, SealedContentType
from keystead.errors import FormatError, Refusal, SealError
from keystead.identifiers import DomainKeyId, KeyId, ModuleId
from keystead.primitives import hpke, signatures, wrapping
from keystead.primitives.hpke import RecipientKey
from keystead.primitives.labels import DomainSeparationLabel
from keystead.primitives.opening import decrypt_secret
from keystead.primitives.sealing import NONCE_BYTES, unseal
from keystead.primitives.secret import Secret
from keystead.services.security_module.state import module_file, root_slot
from tests.simulators.fixed_rsa_keys import check_once

KEY_BYTES = 32
_HEX_KEY_PATTERN = re.compile(rb"(?<![0-9a-f])[0-9a-f]{64}(?![0-9a-f])")
_ESCROW_ENTRY_BYTES = root_slot.GENERATION_NUMBER_BYTES + KEY_BYTES
_SEALED_HEADER_BYTES = 1 + root_slot.GENERATION_NUMBER_BYTES
_SEALING_KEY_SLICE = slice(signatures.PRIVATE_KEY_BYTES, signatures.PRIVATE_KEY_BYTES + hpke.PRIVATE_KEY_BYTES)
_OFFERED_KEY_SLICE = slice(_SEALING_KEY_SLICE.stop, _SEALING_KEY_SLICE.stop + hpke.PRIVATE_KEY_BYTES)


@dataclass
class Attacker:
    """The stolen copies, and what could be decrypted with them. Secrets are plain bytes: an attacker wipes nothing."""

    files: set[bytes] = field(default_factory=set)
    """Every state of every module's sealed file."""
    tokens: dict[bytes, TokenBody] = field(default_factory=dict)
    """Every domain token, by its bytes."""
    records: set[tuple[bytes, bytes]] = field(default_factory=set)
    """Every sealed metadata record, paired with every key token that was ever stored with it."""
    slots: set[bytes] = field(default_factory=set)
    """Names of root slots."""
    escrowed: set[bytes] = field(default_factory=set)
    """Sealed root secrets in transit to or from escrow."""
    keys: set[bytes] = field(default_factory=set)
    """32 bytes that may be a root secret, a random key, a domain key or a customer's key."""
    sealing: dict[bytes, RecipientKey] = field(default_factory=dict)
    """Sealing keys by their secrets."""
    heads: dict[bytes, KeyMetadata] = field(default_factory=dict)
    domain_keys: dict[DomainKeyId, set[bytes]] = field(default_factory=dict)
    materials: dict[KeyId, set[bytes]] = field(default_factory=dict)
    replication_messages: set[bytes] = field(default_factory=set)
    """Messages from the domains of other regions, which carry material of multi-Region keys."""
    owners: set[bytes] = field(default_factory=set)
    """Private keys of owners who suspended keys, as PKCS #8."""
    locked: set[tuple[KeyId, bytes, bytes]] = field(default_factory=set)
    """Material of suspended keys under their owners' locks: key ID, binding, and nonce with ciphertext."""
    _tried: set[tuple[bytes, ...]] = field(default_factory=set)

    def take_disk(self, image: Mapping[str, bytes], *, with_root_slots: bool) -> None:
        """Add a copy of a module's disk, with or without its root slots."""
        for name, content in image.items():
            if name.startswith("root-slot"):
                if with_root_slots:
                    self.keys.add(content[root_slot.GENERATION_NUMBER_BYTES :])
            elif name == module_file.FILE_NAME:
                self.files.add(content)
            elif content:
                raise AssertionError(f"{name} is a file that the attacker does not know")

    def take_traffic(self, messages: Iterable[bytes]) -> None:
        """Add recorded messages of the root secret escrow protocol."""
        for message in messages:
            for codec in (root_keeping.REQUEST_CODEC, root_keeping.RESPONSE_CODEC):
                with suppress(FormatError):
                    decoded = codec.decode(message)
                    self.slots |= {getattr(decoded, "slot", b"")} - {b""}
                    self.escrowed |= {getattr(decoded, "sealed", b"")} - {b""}

    def take_token(self, encoded: bytes) -> None:
        """Add a domain token, installed or not."""
        self.tokens[encoded] = domain_token.BODY_CODEC.decode(domain_token.CODEC.decode(encoded).body)

    def take_records(self, records: Iterable[KeyRecord]) -> None:
        """Add a copy of the key repository."""
        self.records.update((record.head, token) for record in records for token in record.tokens.values())

    def take_replication_messages(self, replication_messages: Iterable[bytes]) -> None:
        """Add replication messages from other regions."""
        self.replication_messages.update(replication_messages)

    def take_log(self, lines: Iterable[bytes]) -> None:
        """Add a process's log, and search it for anything of the size of a secret."""
        for line in lines:
            self.keys.update(bytes.fromhex(found.decode()) for found in _HEX_KEY_PATTERN.findall(line))

    def take_memory(self, process: object) -> None:
        """Add everything that a module's objects reference, including any bytes of the size of a secret."""
        for found in find_reachable_bytes(process):
            if len(found) == KEY_BYTES:
                self.keys.add(found)
            elif found and len(found) % _ESCROW_ENTRY_BYTES == 0:  # root secrets that a module holds in escrow
                self._take_secrets(found)
            elif len(found) == hpke.PRIVATE_KEY_BYTES:
                self._add_sealing_key(found)

    def attack(self) -> None:
        """Try every secret on every copy until nothing new is found."""
        known = -1
        while (found := self._count_findings()) != known:
            known = found
            self._open_escrowed_secrets()
            self._open_files()
            self._open_tokens()
            self._open_records()
            self._open_locks()
            self._open_messages()

    def try_decrypt(self, ciphertext: bytes) -> bytes | None:
        """Return the plaintext of a customer's ciphertext, or None if no recovered key decrypts it."""
        blob = CiphertextBlob.decode(ciphertext)
        for material in self.materials.get(blob.key_id, set()):
            try:
                return unseal(
                    material, DomainSeparationLabel.CUSTOMER_CIPHERTEXT, blob.nonce, blob.sealed, blob.build_aad({})
                )
            except SealError:
                continue
        return None

    def _count_findings(self) -> int:
        return len(self.keys) + len(self.sealing) + len(self.heads) + sum(map(len, self.materials.values()))

    def _is_new_attempt(self, *attempt: bytes) -> bool:
        if attempt in self._tried:
            return False
        self._tried.add(attempt)
        return True

    def _add_sealing_key(self, secret: bytes) -> None:
        if secret not in self.sealing and any(secret):
            try:
                self.sealing[secret] = RecipientKey.from_secret(Secret.from_buffer(bytearray(secret)))
            except Refusal, ValueError:
                return

    def _try_open(
        self, key: bytes, label: DomainSeparationLabel, nonce: bytes, sealed: bytes, aad: bytes
    ) -> bytes | None:
        try:
            with decrypt_secret(key, label, nonce, sealed, aad) as secret:
                return bytes(secret.view)
        except SealError:
            return None

    def _open_escrowed_secrets(self) -> None:
        for sealed, slot, secret in product(self.escrowed, self.slots, tuple(self.sealing)):
            if self._is_new_attempt(sealed, slot, secret):
                with (
                    suppress(SealError),
                    self.sealing[secret].open(root_keeping.build_hpke_info_for_root_secrets(slot), sealed) as content,
                ):
                    self._take_secrets(bytes(content.view))

    def _take_secrets(self, entries: bytes) -> None:
        self.keys.update(
            entries[end - KEY_BYTES : end] for end in range(_ESCROW_ENTRY_BYTES, len(entries) + 1, _ESCROW_ENTRY_BYTES)
        )

    def _open_files(self) -> None:
        for content in self.files:
            header, nonce = (
                content[:_SEALED_HEADER_BYTES],
                content[_SEALED_HEADER_BYTES : _SEALED_HEADER_BYTES + NONCE_BYTES],
            )
            for key in [candidate for candidate in self.keys if self._is_new_attempt(content, candidate)]:
                opened = self._try_open(
                    key, DomainSeparationLabel.ROOT_SLOT, nonce, content[_SEALED_HEADER_BYTES + NONCE_BYTES :], header
                )
                if opened is not None:
                    self._add_sealing_key(opened[_SEALING_KEY_SLICE])
                    self._add_sealing_key(opened[_OFFERED_KEY_SLICE])

    def _open_tokens(self) -> None:
        for encoded, body in self.tokens.items():
            state = body.state
            for package in body.packages:
                info = domain_token.build_key_wrapping_hpke_info(
                    state.domain_id, state.version, ModuleId(package.member)
                )
                for secret, key in self.sealing.items():
                    if self._is_new_attempt(encoded, package.member, secret):
                        try:
                            with key.open(info, package.sealed_random_key) as random_key:
                                self._open_domain_keys(body, bytes(random_key.view))
                        except SealError:
                            continue

    def _open_domain_keys(self, body: TokenBody, random_key: bytes) -> None:
        for sealed in body.sealed_keys:
            key_id = DomainKeyId(sealed.id)
            aad = domain_token.build_sealed_key_aad(body.state.domain_id, body.state.version, key_id)
            opened = self._try_open(random_key, DomainSeparationLabel.DOMAIN_KEY, sealed.nonce, sealed.sealed, aad)
            if opened is not None:
                self.keys.add(opened)
                self.domain_keys.setdefault(key_id, set()).add(opened)

    def _open_records(self) -> None:
        for sealed_head, _ in self.records:
            if sealed_head not in self.heads:
                for opened in self._open_with_known_keys(sealed_head, SealedContentType.KEY_HEAD, b""):
                    self.heads[sealed_head] = head.decode_metadata(opened)
        heads = set(self.heads.values())
        for token, metadata in product({token for _, token in self.records}, heads):
            for version in metadata.versions:
                binding = key_token.build_key_token_associated_data(
                    metadata.account, metadata.region, metadata.key_id, version.number, metadata.usage
                )
                self._open_token(token, metadata.key_id, binding)

    def _open_token(self, token: bytes, key_id: KeyId, binding: bytes) -> None:
        kind = SealedContentType(token[1])
        for opened in self._open_with_known_keys(token, kind, binding):
            if kind is SealedContentType.SUSPENDED_KEY_TOKEN:
                self.locked.add((key_id, binding, opened))
            elif kind is SealedContentType.HANDED_OVER_KEY_TOKEN:
                self.keys.add(opened[:KEY_BYTES])
                self.locked.add((key_id, binding, opened[KEY_BYTES:]))
            else:
                self.materials.setdefault(key_id, set()).add(opened)

    def _open_locks(self) -> None:
        """Open the locks of suspended keys with the owners' keys, then their contents with every known key."""
        suspensions = {candidate.suspended for candidate in self.heads.values() if candidate.suspended is not None}
        for private, suspended in product(self.owners, suspensions):
            if self._is_new_attempt(private, suspended.lock):
                with (
                    suppress(FormatError, SealError),
                    wrapping.unwrap_suspension_key(private, suspended.lock, suspended.holder, check_once) as key,
                ):
                    self.keys.add(bytes(key.view))
        for key_id, binding, content in self.locked:
            for under in [candidate for candidate in self.keys if self._is_new_attempt(content, candidate)]:
                nonce, sealed = content[:NONCE_BYTES], content[NONCE_BYTES:]
                opened = self._try_open(under, DomainSeparationLabel.SUSPENDED_MATERIAL, nonce, sealed, binding)
                if opened is not None:
                    self.materials.setdefault(key_id, set()).add(opened)

    def _open_messages(self) -> None:
        for encoded, (secret, key) in product(self.replication_messages, tuple(self.sealing.items())):
            written = replication_message.MESSAGE_CODEC.decode(encoded)
            for package in written.packages:
                if self._is_new_attempt(encoded, package.member, secret):
                    with suppress(SealError):
                        found = replication_message.decrypt_material(written, ModuleId(package.member), key)
                        key_id = replication_message.MESSAGE_CONTENTS_CODEC.decode(written.contents).key_id
                        self.materials.setdefault(key_id, set()).update(bytes(material.view) for material in found)

    def _open_with_known_keys(self, sealed: bytes, kind: SealedContentType, binding: bytes) -> Iterator[bytes]:
        envelope = Envelope.decode(sealed, kind)
        for key in [candidate for candidate in self.keys if self._is_new_attempt(sealed, binding, candidate)]:
            opened = self._try_open(key, kind.label, envelope.nonce, envelope.sealed, envelope.build_aad(binding))
            if opened is not None:
                yield opened


_IGNORED_TYPES: tuple[type, ...] = (type, ModuleType, FunctionType, BuiltinFunctionType)


def find_reachable_bytes(process: object) -> Iterator[bytes]:
    """Yield the bytes of every object reachable from this one, as a memory dump would show them."""
    seen: dict[int, object] = {}
    waiting: list[object] = [process]
    while waiting:
        item = waiting.pop()
        if id(item) in seen or isinstance(item, _IGNORED_TYPES) or type(item).__module__.startswith("tests."):
            continue
        seen[id(item)] = item
        content = _read_bytes(item)
        if content is None:
            waiting.extend(gc.get_referents(item))
        else:
            yield content


def _read_bytes(item: object) -> bytes | None:
    reads: dict[type, Callable[..., bytes]] = {bytes: bytes, bytearray: bytes, memoryview: bytes}
    if isinstance(item, Secret):
        try:
            return bytes(item.view)
        except ValueError:
            return b""  # released: wiped before
    read = reads.get(type(item))
    return None if read is None else read(item)
