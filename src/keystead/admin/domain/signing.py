"""Signs with an operator's key, which can be in a file (with or without a passphrase), ssh-agent or a FIDO device."""

import subprocess
from pathlib import Path
from typing import Final

from keystead.admin.domain import files
from keystead.core.domain.change_request import NAMESPACE
from keystead.core.text import to_utf8
from keystead.errors import (
    ForbiddenError,
    FormatError,
    NotFoundError,
    PeerUnavailable,
    Refusal,
    SignatureError,
    UsageError,
)
from keystead.host import endpoint
from keystead.host.roles import COORDINATOR, PERSON, operator_key_file
from keystead.host.terminal import error_kind
from keystead.primitives.openssh import OperatorKey, OperatorPublic, dearmor, signer_of, verify_sshsig

PROGRAM: Final = "ssh-keygen"
PATIENCE: Final = 120.0
"""Time for the user to enter a passphrase or touch the device."""
_OPENSSH: Final = b"-----BEGIN OPENSSH PRIVATE KEY-----"


def sign_with_ssh_keygen(key: Path, namespace: str, message: bytes, *, in_agent: bool = False) -> bytes:
    """Sign with ssh-keygen, and return the verified SSHSIG signature, not armored.

    ``key`` is a private key file, or the public key file of a key in ssh-agent.

    Raises PeerUnavailable if ssh-keygen fails, FormatError for an unsupported key type, and SignatureError for an
    invalid signature. The signature is verified immediately, while the user still has the device at hand.
    """
    command = (PROGRAM, "-q", *(("-U",) if in_agent else ()), "-Y", "sign", "-n", namespace, "-f", str(key))
    try:
        ended = subprocess.run(  # noqa: S603 - no shell; a fixed program with a path and a constant
            command, input=message, stdout=subprocess.PIPE, check=False, timeout=PATIENCE
        )
    except FileNotFoundError:
        raise PeerUnavailable("ssh-keygen (OpenSSH) is not installed") from None
    except subprocess.TimeoutExpired:
        raise PeerUnavailable("timed out waiting for the passphrase or a touch") from None
    if ended.returncode:
        raise PeerUnavailable("ssh-keygen failed")
    signature = dearmor(ended.stdout.decode("ascii", "replace"))
    verify_sshsig(signer_of(namespace, signature), namespace, message, signature)
    return signature


def load_key(path: Path) -> OperatorKey:
    """Return the key in an OpenSSH private key file; raises OperatorError."""
    return _loaded(path, _read(path))


def _loaded(path: Path, content: bytes) -> OperatorKey:
    try:
        return OperatorKey.load(content)
    except FormatError as error:
        raise ForbiddenError(
            f"{path}: {error}",
            "use a key file without a passphrase, or sign the request file with keystead operator sign",
        ) from None


def key_of_person(data: Path, key: Path | None) -> OperatorKey:
    """Load the key in the ``key`` file, by default the first operator's key; raises OperatorError."""
    if key is None and endpoint.has_own_roles(data) and not (data / operator_key_file(PERSON)).exists():
        raise UsageError("this command needs an operator's key, and this host has none", "specify yours with --key")
    return load_key(data.resolve() / operator_key_file(PERSON) if key is None else key)


def submitting_key(data: Path, key: Path | None) -> OperatorKey:
    """Load the key of the operator who submits an approved request; raises OperatorError.

    The default is the first operator's key or, on a production host, the coordinator's. That gives the coordinator no
    new power, since it could submit the request itself.
    """
    if key is None and not (data / operator_key_file(PERSON)).exists():
        of_role = data.resolve() / operator_key_file(COORDINATOR)
        return _loaded(of_role, files.read_of_role(of_role))
    return key_of_person(data, key)


def signed_with_file(path: Path, encoded: bytes) -> bytes:
    """Sign with a key file, through ssh-keygen if it has a passphrase or is a FIDO key. Raises OperatorError."""
    content = _read(path)
    if not content.startswith(_OPENSSH):
        raise ForbiddenError(f"{path} is not an OpenSSH private key file", "specify the private key, not the .pub file")
    try:
        return OperatorKey.load(content).sign(NAMESPACE, encoded)
    except FormatError:
        return _signed_by_ssh_keygen(
            path, encoded, "enter its passphrase or touch the device when ssh-keygen asks, or use --agent"
        )


def signed_by_agent(public_key: Path, encoded: bytes) -> bytes:
    """Sign with a key in ssh-agent, given by its public key file; raises OperatorError."""
    try:
        OperatorPublic.from_line(_read(public_key).decode("utf-8", "replace"))
    except FormatError as error:
        raise ForbiddenError(f"{public_key}: {error}", "ssh-add -L lists the keys in the agent") from None
    return _signed_by_ssh_keygen(public_key, encoded, "ssh-add -L lists the keys in the agent", in_agent=True)


def _signed_by_ssh_keygen(key: Path, encoded: bytes, next_step: str, *, in_agent: bool = False) -> bytes:
    try:
        return sign_with_ssh_keygen(key, NAMESPACE, encoded, in_agent=in_agent)
    except SignatureError as error:
        raise ForbiddenError(
            f"the signature is not valid: {error}",
            f"sign again and touch the device; {key} must belong to the key on it",
        ) from None
    except (PeerUnavailable, Refusal) as error:
        raise error_kind(error)(f"cannot sign with {key}: {error}", next_step) from None


def _read(path: Path) -> bytes:
    try:
        return to_utf8(path.read_bytes())
    except OSError as error:
        raise NotFoundError(f"cannot read {path}: {error.strerror}", "specify an operator's key file") from None
