"""``keystead signer``: creates an access key whose secret stays with its owner (``spec/signed-requests.md``)."""

from pathlib import Path

import msgspec

from keystead.admin.iam.principals import add_signer_key
from keystead.core.identities.signer_public_key import format_signer_public_key
from keystead.host.advice import format_command
from keystead.output.credentials import ProcessCredentials, format_credentials
from keystead.output.result import Remark, Result
from keystead.primitives.client_key_derivation import derive_public_key
from keystead.primitives.digest import sha256
from keystead.primitives.randomness import SystemRandomness
from keystead.services.authentication.access_key_generation import generate_access_key


class AsymmetricAccessKeyReport(ProcessCredentials, frozen=True, rename="pascal", kw_only=True):
    """Output with ``--json``. AWS clients accept it from a ``credential_process``."""

    public_half: str
    """The access key id and public key, for an operator to register."""
    signed_with: str
    """The value of ``keystead:SignedWith`` in key policies."""


def create_asymmetric_access_key(name: str, data: Path) -> Result:
    """Generate an asymmetric access key locally, and return it. The secret is never stored.

    Also returns a key policy condition that allows only requests signed with this access key. If ``name`` is given, the
    public key is registered for that user.
    """
    access_key = generate_access_key("AKIA", SystemRandomness())
    public = derive_public_key(access_key.id, access_key.secret)
    public_key_text, digest = format_signer_public_key(access_key.id, public), sha256(public).hex()
    if name:
        add_signer_key(data, name, public_key_text)
        registration_note = f"{name} can use this access key"
    else:
        command = format_command("principal", "key", "user/NAME", "--public", public_key_text)
        registration_note = f"have an operator register it: {command}"
    condition = msgspec.json.encode({"StringEquals": {"keystead:SignedWith": digest}}).decode()
    advice = [
        f'to restrict a new key to this signer, add to its key policy: "Condition": {condition}',
        "keep the secret safe: without it those keys are lost forever, and anyone who steals it can use them",
    ]
    headline = Remark(f"created the access key {access_key.id}; {registration_note}", advice)
    report = AsymmetricAccessKeyReport(
        access_key.id, access_key.secret.decode(), public_half=public_key_text, signed_with=digest
    )
    return Result(report=report, changed=True, headlines=[headline], lines=format_credentials(report))
