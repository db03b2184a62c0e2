"""Lets a command on the host read keys, with a short session of the root user or of a chosen principal."""

from functools import cached_property
from pathlib import Path

import msgspec

from keystead import errors
from keystead.admin.cluster.endpoints import CLUSTER_VIEW
from keystead.admin.iam.principals import PrincipalAttachments, TemporaryCredentialsOptions, issue_session
from keystead.client.access.key_lookup import KeyLookup
from keystead.client.kms_client import KmsClient, build_credentials
from keystead.core.identities.principals import Identities, find_identity
from keystead.core.identities.session import MIN_SESSION_SECONDS
from keystead.host.endpoint import Endpoint, read_endpoint_file
from keystead.identifiers import parse_arn, root_arn


class LookupOptions(msgspec.Struct, frozen=True, kw_only=True):
    """How a command on the host reaches the keys."""

    data: Path
    region: str | None
    ca_bundle: Path | None
    read_as: str | None = None
    """The user or role that reads keys instead of the root user."""


def read_endpoint(options: LookupOptions) -> Endpoint:
    """Return the URLs of this host or cluster, with the chosen region and certificates; raises OperatorError."""
    cluster = CLUSTER_VIEW.get()
    endpoint = read_endpoint_file(options.data) if cluster is None else cluster.endpoint
    ca_bundle = str(options.ca_bundle or endpoint.ca_bundle)
    return msgspec.structs.replace(endpoint, region=options.region or endpoint.region, ca_bundle=ca_bundle)


class HostKeyLookup(KeyLookup):
    """A lookup that creates its own sessions."""

    def __init__(self, options: LookupOptions, account: str) -> None:
        """``options.read_as`` must be an ARN, if it is set."""
        self._options = options
        self._cluster = CLUSTER_VIEW.get()
        self._endpoint = read_endpoint(options)
        reader = options.read_as or root_arn(account)
        super().__init__(self._endpoint.url, self._endpoint.region, account, lambda: self._connect_as(reader))

    @cached_property
    def search_client(self) -> KmsClient:
        """The client of the account's root user; raises NotFoundError if there is none."""
        return self._connect_as(root_arn(self._account)) if self._options.read_as else self.client

    def _connect_as(self, principal: str) -> KmsClient:
        options = TemporaryCredentialsOptions(
            name="keystead-access" if ":role/" in principal else "",
            seconds=MIN_SESSION_SECONDS,
            second_factor=False,
            attachments=PrincipalAttachments(policies=(), tags=()),
        )
        session, token = issue_session(self._options.data, principal, options)
        return KmsClient(
            self.url,
            self.region,
            build_credentials(session.key.id, session.key.secret.decode(), token),
            signature_version="v4",
            ca_bundle=self._endpoint.ca_bundle or None,
            user_agent="keystead-access",
            post=None if self._cluster is None else self._cluster.post,
        )


def open_lookup(options: LookupOptions, identities: Identities, key: str) -> KeyLookup:
    """Return a lookup in the account and region of a key; raises OperatorError."""
    arn = parse_arn(key)
    reader = find_identity(identities, options.read_as) if options.read_as else identities[0]
    if options.read_as:
        options = msgspec.structs.replace(options, read_as=reader.arn)
    if arn is None:
        return HostKeyLookup(options, reader.account)
    if options.read_as and reader.account != arn.account:
        raise errors.UsageError(
            f"{reader.arn} cannot read the policy of {key}", f"name a principal of account {arn.account} with --read-as"
        )
    return HostKeyLookup(msgspec.structs.replace(options, region=arn.region), arn.account)
