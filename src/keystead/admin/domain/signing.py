"""Signs with an operator's key, which can be in a file (with or without a passphrase), ssh-agent or a FIDO device."""

import os
import subprocess
from contextlib import nullcontext
from pathlib import Path
from typing import Final

from keystead.admin.domain import documents, files
from keystead.core.domain.change_request import SSHSIG_NAMESPACE
from keystead.core.domain.state import derive_operator_id
from keystead.core.key_text import normalize_key, parse_openssh_public_key
from keystead.errors import (
    ForbiddenError,
    FormatError,
    NotFoundError,
    OperatorError,
    PeerUnavailable,
    Refusal,
    SignatureError,
    UsageError,
)
from keystead.host import endpoint
from keystead.host.advice import format_command, get_layout
from keystead.host.layout import LayoutName
from keystead.host.pem_files import HAS_MEMORY_FILES, open_memory_file
from keystead.host.service_names import COORDINATOR_SERVICE, FIRST_HUMAN_OPERATOR_NAME, locate_operator_key
from keystead.host.small_files import read_small_file
from keystead.host.terminal import choose_error_type
from keystead.primitives import presence
from keystead.primitives.openssh import OperatorKey, dearmor, read_signer_public_key, verify_sshsig

SSH_KEYGEN: Final = "ssh-keygen"
SIGNING_TIMEOUT_SECONDS: Final = 120.0
"""Time for the user to enter a passphrase or touch the device."""
_OPENSSH_KEY_HEADER: Final = b"-----BEGIN OPENSSH PRIVATE KEY-----"


def sign_with_ssh_keygen(
    key: Path, namespace: str, message: bytes, *, in_agent: bool = False, repaired: bytes = b""
) -> bytes:
    """Sign with ssh-keygen, and return the verified SSHSIG signature, not armored.

    ``key`` is a private key file, or the public key file of a key in ssh-agent. If ``repaired`` is given,
    ssh-keygen reads that in place of the file.

    Raises PeerUnavailable if ssh-keygen fails, FormatError for an unsupported key type, and SignatureError for an
    invalid signature. The signature is verified immediately, while the user still has the device at hand.
    """
    command = (SSH_KEYGEN, "-q", *(("-U",) if in_agent else ()), "-Y", "sign", "-n", namespace, "-f")
    try:
        with open_memory_file(repaired) if repaired and HAS_MEMORY_FILES else nullcontext() as copy:
            file, inherited = (str(key), ()) if copy is None else (f"/proc/self/fd/{copy}", (copy,))
            result = subprocess.run(  # noqa: S603 - no shell; a fixed program with a path and a constant
                (*command, file),
                input=message,
                stdout=subprocess.PIPE,
                check=False,
                timeout=SIGNING_TIMEOUT_SECONDS,
                pass_fds=inherited,
            )
    except FileNotFoundError:
        raise PeerUnavailable("ssh-keygen (OpenSSH) is not installed") from None
    except subprocess.TimeoutExpired:
        raise PeerUnavailable("timed out waiting for the passphrase, or for a touch of the security key") from None
    if result.returncode:
        raise PeerUnavailable("ssh-keygen failed")
    signature = dearmor(result.stdout.decode("ascii", "replace"))
    verify_sshsig(read_signer_public_key(namespace, signature), namespace, message, signature)
    return signature


def load_key(path: Path) -> OperatorKey:
    """Return the key in an OpenSSH private key file; raises OperatorError."""
    return _parse_key(path, _read_key_file(path))


def load_service_key(path: Path) -> OperatorKey:
    """Like ``load_key``, but follows no symbolic link that the service may have planted."""
    return _parse_key(path, files.read_file_owned_by_service(path))


def _parse_key(path: Path, content: bytes) -> OperatorKey:
    try:
        return OperatorKey.load(normalize_key(content))
    except FormatError as error:
        raise ForbiddenError(
            f"{path}: {error}",
            f"use a key file without a passphrase, or sign the request file with {format_command('operator', 'sign')}",
        ) from None


def is_key_obsolete(file: Path, data: Path) -> bool:
    """Return whether the domain in ``data`` takes no commands from this key. False if either cannot be read."""
    try:
        operator = derive_operator_id(load_key(file).public_key)
        state = documents.read_domain(documents.DomainDocumentLocation(data=data)).state
        state.require_approver_or_submitter(operator, "the key's owner")
    except OperatorError:
        return False
    except Refusal:
        return True
    return False


def find_first_operator_key(data: Path) -> Path | None:
    """Return the file of the first operator's key, unless it was moved away or the operator was removed."""
    file = data / locate_operator_key(FIRST_HUMAN_OPERATOR_NAME)
    return file if os.path.lexists(file) and not is_key_obsolete(file, data) else None


def find_default_key(data: Path) -> Path:
    """Return the file of the first operator's key; raises OperatorError if it is obsolete, or not kept here."""
    file = data.resolve() / locate_operator_key(FIRST_HUMAN_OPERATOR_NAME)
    if get_layout().name in {LayoutName.KUBERNETES, LayoutName.COMPOSE} and not presence.exists(file):
        raise UsageError("an operator must sign this command", "name your key with --key or --agent")
    if endpoint.is_production_directory(data) and not presence.exists(file):
        raise UsageError(
            "this command needs an operator's key, and this host has none",
            "run it on your own Linux computer with --via USER@HOST, and specify yours with --key or --agent",
        )
    if is_key_obsolete(file, data):
        raise ForbiddenError(
            f"the default key, {file}, is no longer an operator's", "name your key with --key or --agent"
        )
    return file


def load_submitter_key(data: Path, key: Path | None) -> OperatorKey:
    """Load the key of the operator who submits an approved request; raises OperatorError.

    The default is the operator key that ``keystead up`` created. If that key is missing or obsolete, the coordinator's
    key is used. This is harmless, because the coordinator could submit any approved request itself.
    """
    file = key or find_first_operator_key(data.resolve())
    if file is None:
        return load_service_key(data.resolve() / locate_operator_key(COORDINATOR_SERVICE))
    return load_key(file)


def sign_with_key_file(path: Path, encoded: bytes, namespace: str = SSHSIG_NAMESPACE) -> bytes:
    """Sign with a key file, through ssh-keygen if it has a passphrase or is a FIDO key. Raises OperatorError."""
    saved = _read_key_file(path)
    content = normalize_key(saved)
    if not content.startswith(_OPENSSH_KEY_HEADER):
        raise ForbiddenError(f"{path} is not an OpenSSH private key file", "specify the private key, not the .pub file")
    try:
        return OperatorKey.load(content).sign(namespace, encoded)
    except FormatError:
        return _sign_request_with_ssh_keygen(
            path,
            namespace,
            encoded,
            "enter its passphrase or touch the device when ssh-keygen asks, or use --agent",
            repaired=b"" if content == saved else content,
        )


def sign_with_agent(public_key: Path, encoded: bytes, namespace: str = SSHSIG_NAMESPACE) -> bytes:
    """Sign with a key in ssh-agent, given by its public key file; raises OperatorError."""
    saved = _read_key_file(public_key)
    try:
        line = parse_openssh_public_key(saved).to_line().encode()
    except FormatError as error:
        raise ForbiddenError(
            f"{public_key}: {error}", "run 'ssh-add -L', and use one of the public keys that it lists"
        ) from None
    return _sign_request_with_ssh_keygen(
        public_key,
        namespace,
        encoded,
        "run 'ssh-add -L', and use one of the public keys that it lists",
        in_agent=True,
        repaired=b"" if saved.startswith(line) else line,
    )


def _sign_request_with_ssh_keygen(
    key: Path, namespace: str, encoded: bytes, next_step: str, *, repaired: bytes, in_agent: bool = False
) -> bytes:
    try:
        return sign_with_ssh_keygen(key, namespace, encoded, in_agent=in_agent, repaired=repaired)
    except SignatureError as error:
        raise ForbiddenError(
            f"the signature is not valid: {error}",
            f"sign again and touch the security key; check that {key} belongs to that device",
        ) from None
    except (PeerUnavailable, Refusal) as error:
        raise choose_error_type(error)(f"cannot sign with {key}: {error}", next_step) from None


def _read_key_file(path: Path) -> bytes:
    try:
        return read_small_file(path)
    except OSError as error:
        raise NotFoundError(f"cannot read {path}: {error.strerror}", "specify an operator's key file") from None
