"""Carries the installation's settings, with their secrets, from root on one host to root on an admitted host.

The receiver makes a key for one transfer. The sender checks the fingerprint of the request with that key, and the
receiver checks the fingerprint of the settings. No service's key and no row of the database vouches for either.
"""

import io
from contextlib import suppress
from pathlib import Path
from typing import Final

import msgspec

from keystead.admin.provision import existing_host
from keystead.admin.provision.admission import host_keys, inheritance
from keystead.core.domain.fingerprints import FingerprintCheck, compute_document_fingerprint
from keystead.core.domain.state import Permission
from keystead.errors import ForbiddenError, FormatError, SealError
from keystead.host.advice import format_command, format_remote_command
from keystead.host.data_directory import RUN_DIRECTORY
from keystead.host.system import HostDisk
from keystead.primitives import age
from keystead.primitives.randomness import SystemRandomness

_KEY_FILE: Final = "settings.key"
"""In the ``run`` directory, which belongs to root, and which backups leave out."""
_RECEIVED_FILE: Final = "settings.received"
"""Beside it: the fingerprints of the last file that was applied, and of its content."""
_ANSWER_STANZA: Final = ("keystead-answer",)
"""Has the public fingerprints of the request and of the settings, so that the sender recognizes its own file."""
_PRINTED_BY: Final = format_remote_command("host", "fingerprints")


class _Request(msgspec.Struct, frozen=True, forbid_unknown_fields=True, tag="keystead settings request 1"):
    name: str
    link: bytes
    """The operator ID of the host's link."""
    recipient: str


class _Content(msgspec.Struct, frozen=True, forbid_unknown_fields=True, tag="keystead settings 1"):
    domain: str
    settings: inheritance.Inheritance


def create_request(root: Path) -> bytes:
    """Return this host's request, which stays the same until the settings have arrived; raises OperatorError."""
    keys = host_keys.read_host_keys(root)
    identity = _read_identity(root)
    if identity is None:
        identity = age.Identity(SystemRandomness().generate_bytes(age.SEED_BYTES))
        _open_key_directory(root).write(_KEY_FILE, identity.seed)
    return msgspec.json.encode(_Request(keys.name, keys.link.id, identity.recipient))


def has_open_request(root: Path) -> bool:
    """Return whether this host has asked for settings that have not arrived."""
    return _read_identity(root) is not None


def describe_request(request: bytes) -> FingerprintCheck:
    """Return the fingerprint that the operator compares before settings are sent."""
    return FingerprintCheck("its request for settings", compute_document_fingerprint(request), _PRINTED_BY)


def describe_settings(fingerprint: str) -> FingerprintCheck:
    """Return the fingerprint that the operator compares before settings are applied."""
    return FingerprintCheck("its settings", fingerprint, _PRINTED_BY)


def compute_settings_fingerprint(root: Path) -> str:
    """Return the fingerprint of the settings that this host sends; raises OperatorError."""
    return compute_document_fingerprint(_encode_content(root))


def seal_settings(root: Path, request: bytes, fingerprint: str) -> bytes:
    """Return this host's settings, encrypted for the host that made the request; raises OperatorError."""
    # Stops the carrier of the request (T1) from substituting a key, and receiving the secrets.
    _require_fingerprint("the request", request, fingerprint)
    randomness, content = SystemRandomness(), _encode_content(root)
    answer = age.Stanza(_ANSWER_STANZA, " ".join(map(compute_document_fingerprint, (request, content))).encode())
    file_key = randomness.generate_bytes(age.FILE_KEY_BYTES)
    try:
        decoded = msgspec.json.decode(request, type=_Request)
        header = age.build_header(file_key, [age.wrap_file_key(file_key, decoded.recipient), answer])
    except (msgspec.DecodeError, FormatError) as error:
        raise ForbiddenError(
            f"this is not a request for settings: {error}", "check that you named the right file"
        ) from None
    state = host_keys.read_domain_state(existing_host.find_state_directory(root))
    if decoded.link not in state.get_operators_with_permission(Permission.LINK):
        raise ForbiddenError(f"{decoded.name} is not a host of this domain", "have a quorum approve the host first")
    payload = age.encrypt_payload(file_key, randomness.generate_bytes(age.NONCE_BYTES), [content])
    return header.encode() + b"".join(payload)


def identify_answer(sealed: bytes) -> bytes | None:
    """Return an ID that is equal for files with the same settings and request; None if the file is not an answer."""
    with suppress(FormatError):
        stanzas = age.parse_header(sealed[: age.MAX_HEADER_BYTES]).stanzas
        return next((stanza.body for stanza in stanzas if stanza.arguments == _ANSWER_STANZA), None)
    return None


def identify_request(content: bytes) -> bytes | None:
    """Like ``identify_answer``, for requests."""
    with suppress(msgspec.DecodeError):
        return msgspec.json.encode(msgspec.json.decode(content, type=_Request))
    return None


def receive_settings(root: Path, sealed: bytes, fingerprint: str) -> bool:
    """Apply the settings, destroy the key that opened them, and return whether anything differed.

    Raises OperatorError.
    """
    directory = _open_key_directory(root)
    receipt = f"{compute_document_fingerprint(sealed)} {''.join(fingerprint.split())}".encode()
    if directory.read(_RECEIVED_FILE) == receipt and not has_open_request(root):
        return False
    plaintext = _decrypt(root, sealed)
    # Anyone can encrypt to the request's key, and anyone who chooses the recipients of backups gets every key.
    _require_fingerprint("the settings", plaintext, fingerprint)
    try:
        content = msgspec.json.decode(plaintext, type=_Content)
    except msgspec.DecodeError:
        raise ForbiddenError(
            "these settings have an unknown format", "install the same version on both hosts"
        ) from None
    if content.domain != host_keys.read_host_keys(root).domain:
        raise ForbiddenError("these settings belong to another installation", "send them from a host of this one")
    changed = inheritance.apply_inheritance(root, content.settings)
    directory.write(_RECEIVED_FILE, receipt)
    directory.remove(_KEY_FILE)
    return changed


def _decrypt(root: Path, sealed: bytes) -> bytes:
    advice = f"to receive settings, begin with {format_command('host', 'settings', 'request', 'FILE')}"
    identity = _read_identity(root)
    if identity is None:
        raise ForbiddenError("this host has not asked for settings, or has received them already", advice)
    try:
        header = age.parse_header(sealed[: age.MAX_HEADER_BYTES])
        payload = io.BytesIO(sealed[len(header.encode()) :])
        return b"".join(age.decrypt_payload(identity.unwrap_file_key(header), payload))
    except FormatError, SealError:
        raise ForbiddenError("these settings are damaged, or answer another request", advice) from None


def _encode_content(root: Path) -> bytes:
    content = _Content(host_keys.read_host_keys(root).domain, inheritance.read_inheritance(root))
    return msgspec.json.encode(content, order="deterministic")


def _require_fingerprint(what: str, content: bytes, expected: str) -> None:
    if compute_document_fingerprint(content) != "".join(expected.split()):
        raise ForbiddenError(
            f"the fingerprint of {what} is not {expected}",
            "compare it on the other host. If it is right, find out who changed the file in transit",
        )


def _read_identity(root: Path) -> age.Identity | None:
    seed = _open_key_directory(root).read(_KEY_FILE)
    # A removal that was interrupted leaves zeros, which would be a key that everybody knows.
    return age.Identity(seed) if seed and any(seed) else None


def _open_key_directory(root: Path) -> HostDisk:
    return HostDisk(existing_host.find_state_directory(root) / RUN_DIRECTORY)
