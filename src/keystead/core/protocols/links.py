"""Messages between link services, which connect a domain's hosts to each other (``spec/links.md``).

The first message of a connection selects its purpose. The two services then either forward bytes or exchange domain
documents.
"""

from typing import Annotated, Final, TypeAlias

import msgspec

from keystead.core.domain.state import Version
from keystead.core.encoding import Bytes16, Bytes32, DomainIdField, StrictCodec

MAX_OPENING_MESSAGE_BYTES: Final = 96
MAX_SECURITY_MODULES_PER_MESSAGE: Final = 1024
"""Limit on the members named in a request, and on the members' signed promises in a response."""
MAX_HOSTS: Final = 256

CLOCK_SERVICE_NAME: Final = "clock"
"""Name of the service through which a host reports its time (``services.link.readiness``)."""
SETTINGS_SERVICE_NAME: Final = "settings"
"""Name of the service through which a host reports digests of its settings (``host.config.shared_fields``)."""

LinkServiceName = Annotated[str, msgspec.Meta(pattern=r"\A[a-z0-9][a-z0-9._-]{0,63}\Z")]


ModuleServiceName = Annotated[str, msgspec.Meta(pattern=r"\A[a-z0-9][a-z0-9._-]{0,15}\Z")]
"""A security module's service name. Other hosts name a socket after it, so it must be short."""


class ForwardConnectionRequest(msgspec.Struct, frozen=True, array_like=True, tag=1):
    """Opens a connection to a service. All further bytes are forwarded to and from its socket."""

    service: LinkServiceName


class StartDomainSyncRequest(msgspec.Struct, frozen=True, array_like=True, tag=2):
    """Opens an exchange of domain documents."""

    domain: DomainIdField
    """The domain whose documents are exchanged."""


class LatestDomainVersionNotice(msgspec.Struct, frozen=True, array_like=True, tag=1):
    """The newest version of the domain that the sender has verified."""

    version: Version
    hash: Bytes32
    """The hash of its token; the domain's id at version 0."""


class DomainVersionRequest(msgspec.Struct, frozen=True, array_like=True, tag=2):
    """Requests the documents of a version."""

    version: Version
    members: Annotated[tuple[Bytes16, ...], msgspec.Meta(max_length=MAX_SECURITY_MODULES_PER_MESSAGE)]
    """The members of the previous version, whose signed promises to install this version are requested."""


class DomainVersionResponse(msgspec.Struct, frozen=True, array_like=True, tag=3):
    """The response to DomainVersionRequest: a domain token, and the members' signed promises to install it."""

    version: Version
    token: bytes
    promises: Annotated[tuple[bytes, ...], msgspec.Meta(max_length=MAX_SECURITY_MODULES_PER_MESSAGE)]


class CheckpointResponse(DomainVersionResponse, frozen=True, array_like=True, tag=5):
    """The response to a DomainVersionRequest for a pruned version.

    ``version`` is the requested version, but ``token`` and ``promises`` are those of the successor of ``base``.
    """

    base: bytes


class HostAddress(msgspec.Struct, frozen=True, array_like=True):
    """Where a host's link service listens, and which security modules it offers."""

    address: Annotated[str, msgspec.Meta(pattern=r"\A[0-9A-Za-z._:%\[\]-]{1,255}:[0-9]{1,5}\Z")]
    """``HOST:PORT``, as other hosts reach it."""
    modules: Annotated[tuple[ModuleServiceName, ...], msgspec.Meta(max_length=64)]

    def __post_init__(self) -> None:
        """Reject a port outside the valid range."""
        if not 0 < int(self.address.rpartition(":")[2]) < 1 << 16:
            raise ValueError("the port must be between 1 and 65535")


class HostList(msgspec.Struct, frozen=True, array_like=True, tag=4):
    """The hosts that the sender knows."""

    own: HostAddress | None
    """The sender itself, if it knows its own address. The receiver knows its name."""
    others: Annotated[tuple[tuple[LinkServiceName, HostAddress], ...], msgspec.Meta(max_length=MAX_HOSTS)]
    """The other hosts, by the names of their link services."""


Opening: TypeAlias = ForwardConnectionRequest | StartDomainSyncRequest
Message: TypeAlias = (
    LatestDomainVersionNotice | DomainVersionRequest | DomainVersionResponse | CheckpointResponse | HostList
)

OPENING_MESSAGE_CODEC: Final[StrictCodec[Opening]] = StrictCodec(Opening, "the first message between link services")
MESSAGE_CODEC: Final[StrictCodec[Message]] = StrictCodec(Message, "a message between link services")
