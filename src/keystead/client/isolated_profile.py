"""Connects to one side of a migration. Only these clients may reach AWS.

AWS clients prefer the shell's endpoint, region and CA bundle to those of a profile. With two services, that would send
the requests for one of them to the other, so these clients read nothing but their profile.
"""

import os
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final

from keystead.client.kms_client import KmsClient
from keystead.client.profile import CREDENTIAL_SETTINGS, AwsProfile
from keystead.errors import NotFoundError

_HIDDEN_VARIABLE_PREFIXES: Final = (
    *filter(str.isupper, CREDENTIAL_SETTINGS),
    *("AWS_ENDPOINT_URL", "AWS_IGNORE_CONFIGURED_ENDPOINT_URLS", "AWS_CA_BUNDLE", "AWS_SECURITY_TOKEN"),
    *("AWS_REGION", "AWS_DEFAULT_REGION", "AWS_PROFILE", "AWS_DEFAULT_PROFILE"),
)


class _IsolatedCredentials:
    """Also hides the shell's settings while botocore assumes a role, or runs a credential process again."""

    def __init__(self, profile: AwsProfile) -> None:
        self._credentials = profile.credentials

    def get_frozen_credentials(self) -> object:
        """Return the current credentials."""
        with _hide_shell_settings():
            return self._credentials.get_frozen_credentials()


def create_isolated_client(name: str, region: str | None) -> KmsClient:
    """Return a client for one thread; raises OperatorError. A profile without an endpoint means AWS KMS."""
    with _hide_shell_settings():
        profile = AwsProfile(name, may_be_aws=True)
        region = region or profile.region
        if profile.credentials is None or not region:
            raise NotFoundError(
                f"the profile {name} has no {'credentials' if region else 'region'}",
                "complete the profile: with --source-profile, named profiles ignore the shell's variables",
            )
        return KmsClient(
            profile.endpoint or profile.resolve_aws_endpoint(region),
            region,
            _IsolatedCredentials(profile),
            signature_version=profile.choose_signature_version(),
            ca_bundle=profile.ca_bundle,
            user_agent="keystead",
        )


@contextmanager
def _hide_shell_settings() -> Iterator[None]:
    # botocore reads the process's environment directly, and a credential process inherits it.
    hidden = {name: os.environ.pop(name) for name in list(os.environ) if name.startswith(_HIDDEN_VARIABLE_PREFIXES)}
    try:
        yield
    finally:
        os.environ.update(hidden)
