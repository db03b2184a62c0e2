"""Converts the names of roles and issuers, as Keystead displays them, into what a sign-in needs."""

import re
from typing import Final

from keystead.errors import ForbiddenError, UsageError
from keystead.host.advice import format_command
from keystead.identifiers import OWN_ACCOUNT_ROLE_PREFIX

_ROLE_PATTERN: Final = re.compile(r"(?:role/|(?!.*/))((?:[!-~]+/)?[\w+=,.@-]{1,64})", re.ASCII)
"""``NAME``, ``role/NAME`` or ``role/PATH/NAME``."""


def expand_role_name(role: str) -> str:
    """Return the ARN to request for a role's name or ARN; raises UsageError."""
    if role.startswith("arn:"):
        return role
    match = _ROLE_PATTERN.fullmatch(role)
    if match is None:
        raise UsageError(f"{role!r} is not the name of a role", "specify NAME, role/NAME or the role's ARN")
    return f"{OWN_ACCOUNT_ROLE_PREFIX}{match[1]}"


def expand_issuer_name(issuer: str) -> str:
    """Return an issuer's URL. Its name is the URL without ``https://``; raises ForbiddenError for a custom name."""
    if "://" in issuer:
        return issuer
    host = issuer.partition("/")[0]
    if "." not in host and ":" not in host:
        raise ForbiddenError(
            f"the issuer {issuer!r} does not begin with a host name",
            f"specify its URL, which {format_command('principal', 'issuer', 'list')} shows on the host",
        )
    return f"https://{issuer}"
