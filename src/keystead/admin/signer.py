"""``keystead signer``: creates an access key whose secret stays with its owner (``spec/signed-requests.md``)."""

from pathlib import Path

import msgspec

from keystead.admin.principal import register_public_half
from keystead.admin.process_credentials import ProcessCredentials, print_credentials
from keystead.core.identities.public_half import write_public_half
from keystead.host.terminal import print_message
from keystead.primitives.client_key_derivation import public_key_of
from keystead.primitives.digest import sha256
from keystead.primitives.randomness import SystemRandomness
from keystead.services.authentication.new_access_key import new_access_key


class SignerReport(ProcessCredentials, frozen=True, rename="pascal", kw_only=True):
    """Output with ``--json``. AWS clients accept it from a ``credential_process``."""

    public_half: str
    """The access key id and public key, for an operator to register."""
    signed_with: str
    """The value of ``keystead:SignedWith`` in key policies."""


def make_signer(name: str, data: Path, *, as_json: bool) -> int:
    """Print a new access key and the key policy condition for it. If ``name`` is given, register its public key."""
    made = new_access_key("AKIA", SystemRandomness())
    public = public_key_of(made.id, made.secret)
    half, digest = write_public_half(made.id, public), sha256(public).hex()
    if name:
        register_public_half(data, name, half)
        registered = f"{name} can use this access key"
    else:
        registered = f"have an operator register it: keystead principal key user/NAME --public {half}"
    condition = msgspec.json.encode({"StringEquals": {"keystead:SignedWith": digest}}).decode()
    print_message(
        registered,
        f'to restrict a new key to this signer, add to its key policy: "Condition": {condition}',
        "keep the secret safe: without it those keys are lost forever, and anyone who steals it can use them",
    )
    report = SignerReport(made.id, made.secret.decode(), public_half=half, signed_with=digest)
    return print_credentials(report, as_json=as_json)
