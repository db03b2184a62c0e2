"""The TLS certificates by which KMIP clients authenticate as users (``spec/identity-store.md``, section 2).

A certificate is matched by its fingerprint. Its subject and issuer are ignored, so a certificate authority cannot gain
access by issuing another certificate with the same names. The functions return updated identities, and raise
OperatorError for an invalid change.
"""

from collections import Counter
from typing import Final

from msgspec.structs import replace

from keystead.core.identities.principals import ClientCertificate, Identities, Identity, find_identity
from keystead.errors import ForbiddenError, NotFoundError

MAX_CERTIFICATES_PER_USER: Final = 16
"""Enough for a storage cluster whose nodes all act as one user, each with a certificate and its replacement."""
MAX_CERTIFICATE_BYTES: Final = 8_192


def require_identity_is_iam_user(identity: Identity) -> None:
    """Raise ForbiddenError unless the identity is an IAM user. Root users and roles cannot be KMIP clients."""
    if identity.kind != "user":
        raise ForbiddenError(
            f"{identity.arn} cannot be a KMIP client, because it is not an IAM user", "specify an IAM user"
        )


def add_certificate(identities: Identities, name: str, certificate: ClientCertificate, now: int) -> Identities:
    """Register a certificate for a user, and drop the user's expired certificates."""
    user = find_identity(identities, name)
    require_identity_is_iam_user(user)
    if len(certificate.der) > MAX_CERTIFICATE_BYTES:
        raise ForbiddenError(
            f"the certificate has {len(certificate.der)} bytes", f"use one of at most {MAX_CERTIFICATE_BYTES} bytes"
        )
    if certificate.expires <= now:
        raise ForbiddenError("the certificate has expired", "use one that is still valid")
    for owner in identities:
        if certificate in owner.certificates:
            raise ForbiddenError(
                f"this certificate is already registered for {owner.arn}", "give each client its own certificate"
            )
        # KMIP objects are owned by the lower-cased user name, so these two clients would see each other's objects.
        is_namesake = owner.account == user.account and owner.name[2].lower() == user.name[2].lower()
        if owner.certificates and is_namesake and owner is not user:
            raise ForbiddenError(
                f"the KMIP client {owner.arn} already has the same name, except for case", "choose another name"
            )
    valid = [known for known in user.certificates if now < known.expires]
    if len(valid) >= MAX_CERTIFICATES_PER_USER:
        raise ForbiddenError(
            f"{user.arn} has {MAX_CERTIFICATES_PER_USER} certificates already", "revoke one with `keystead kmip revoke`"
        )
    return _replace_certificates(identities, user, (*valid, certificate))


def remove_certificates(identities: Identities, name: str, fingerprint: bytes | None) -> Identities:
    """Remove one certificate of a user, or all of them if ``fingerprint`` is None."""
    user = find_identity(identities, name)
    remaining = tuple([known for known in user.certificates if fingerprint not in (None, known.fingerprint)])
    if remaining == user.certificates:
        which = "certificates" if fingerprint is None else f"certificate with the fingerprint {fingerprint.hex()}"
        raise NotFoundError(f"{user.arn} has no {which}", "see `keystead kmip list-clients`")
    return _replace_certificates(identities, user, remaining)


def index_certificates(identities: Identities) -> dict[bytes, tuple[Identity, ClientCertificate]]:
    """Map the fingerprint of each client certificate to its user and the certificate itself.

    Expired certificates are included. A certificate that is registered for more than one user is left out.
    """
    pairs = [
        (identity, certificate)
        for identity in identities
        if identity.certificates and identity.kind == "user"  # even if a faulty host has stored one for root
        for certificate in identity.certificates
    ]
    # After diverged copies of the store are merged, two users can have the same certificate. It then identifies
    # neither.
    counts = Counter(certificate.der for _, certificate in pairs)
    return {certificate.fingerprint: (user, certificate) for user, certificate in pairs if counts[certificate.der] == 1}


def _replace_certificates(
    identities: Identities, user: Identity, certificates: tuple[ClientCertificate, ...]
) -> Identities:
    return tuple([replace(user, certificates=certificates) if entry is user else entry for entry in identities])
