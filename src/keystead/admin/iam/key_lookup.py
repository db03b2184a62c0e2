"""Looks up keys for ``keystead access``, through the front end and with a short session of the root user.

The database is not asked, because only a security module can vouch for the key that a name stands for.
"""

from contextlib import suppress
from functools import cached_property
from pathlib import Path

from keystead import errors
from keystead.admin.iam.principals import PrincipalAttachments, TemporaryCredentialsOptions, issue_session
from keystead.client.key_names import ALIAS_PREFIX, expand_key_name
from keystead.client.kms_client import KmsClient, build_credentials
from keystead.core.identities.session import MIN_SESSION_SECONDS
from keystead.host.advice import format_command
from keystead.host.endpoint import read_endpoint_file


class KeyLookup:
    """The keys of one account and region. The session is created when it is first needed."""

    def __init__(self, data: Path, account: str, region: str | None, ca_bundle: Path | None) -> None:
        self._data = data
        self._account = account
        self.endpoint = read_endpoint_file(data)
        self.region = region or self.endpoint.region
        self.ca_bundle = str(ca_bundle or self.endpoint.ca_bundle)

    @cached_property
    def _client(self) -> KmsClient:
        options = TemporaryCredentialsOptions(
            name="",
            seconds=MIN_SESSION_SECONDS,
            second_factor=False,
            attachments=PrincipalAttachments(policies=(), tags=()),
        )
        session, token = issue_session(self._data, f"arn:aws:iam::{self._account}:root", options)
        return KmsClient(
            self.endpoint.url,
            self.region,
            build_credentials(session.key.id, session.key.secret.decode(), token),
            signature_version="v4",
            ca_bundle=self.ca_bundle or None,
            user_agent="keystead-access",
        )

    def describe(self, key: str) -> tuple[str, str]:
        """Return the ARN and the usage of a key; raises OperatorError."""
        try:
            metadata = self._client.request("DescribeKey", KeyId=expand_key_name(key))["KeyMetadata"]
        except errors.UnreachableError as error:
            raise errors.UnreachableError(
                f"cannot look up the key {key}: {error.problem}",
                "start Keystead, name a private certificate authority with --ca-bundle, "
                "or specify the key's ARN together with --job",
            ) from None
        except errors.ServiceError as error:
            if error.code == "NotFoundException":
                raise errors.NotFoundError(
                    f"there is no key {key} in {self.region}",
                    f"check the name and --region with {format_command('key', 'list')}",
                ) from None
            raise errors.ForbiddenError(
                f"cannot look up the key {key}: {error}",
                "check --region; if the key policy does not allow the account, name the principal in the key policy",
            ) from None
        return metadata["Arn"], metadata["KeyUsage"]

    def fetch_names(self) -> dict[str, str]:
        """Return one name for each key ID; none if the service cannot tell."""
        with suppress(errors.OperatorError, errors.ServiceError):
            aliases = self._client.list_all("ListAliases", "Aliases")
            return {alias.get("TargetKeyId", ""): alias["AliasName"].removeprefix(ALIAS_PREFIX) for alias in aliases}
        return {}
