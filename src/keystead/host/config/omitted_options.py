"""Finds the protections that a start of ``keystead up`` loses, because it omits an option of the previous start."""

from collections.abc import Iterator, Mapping
from typing import Final

import msgspec

from keystead.core.operations.quotas import MAX_KEYS_PER_ACCOUNT
from keystead.host.config import schema

_OPTIONS_BY_CONFIGURATION: Final[Mapping[type[msgspec.Struct], tuple[tuple[str, object, str], ...]]] = {
    schema.CryptographyConfiguration: (
        ("tls_cert", None, "--tls-cert, so connections are no longer encrypted"),
        ("most_keys", MAX_KEYS_PER_ACCOUNT, "--most-keys, so the default limit applies"),
        ("request_quotas", {}, "--request-quota, so the default quotas apply"),
    ),
    schema.IdentityConfiguration: (("names", [], "--identity-name, so the identity service accepts every name"),),
    schema.AuthenticationConfiguration: (("archiver", "", "--audit-archive, so audit trails are no longer archived"),),
}
"""For each option: its field, the value without the option, and what to say. Only one service reports each option."""


def describe_omitted_options(previous: msgspec.Struct, generated: msgspec.Struct) -> Iterator[str]:
    """Yield a warning for each protecting option that a service's previous configuration had, and its new one lacks."""
    for field, default, consequence in _OPTIONS_BY_CONFIGURATION.get(type(generated), ()):
        if getattr(previous, field) != default and getattr(generated, field) == default:
            yield f"warning: unlike the last start, this one has no {consequence}"
