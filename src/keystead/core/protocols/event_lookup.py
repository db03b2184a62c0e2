"""Messages between the front end, security modules and event readers for looking up one account's events.

A module authorizes a customer's LookupEvents by signing a *permit*. The front end sends the permit, as the whole
request, to the event readers. Each reader has the audit trails of one host, and returns only the events that the permit
covers (``spec/event-lookup.md``).
"""

from base64 import urlsafe_b64decode, urlsafe_b64encode
from typing import Annotated, Final, Literal

import msgspec

from keystead.core.audit.blocks import HashChainHead
from keystead.core.encoding import Milliseconds, ModuleIdField, StrictCodec
from keystead.core.protocols.signed import SignedMessageCodec
from keystead.errors import FormatError
from keystead.primitives.digest import sha256
from keystead.primitives.labels import DomainSeparationLabel

MAX_EVENTS_PER_PAGE: Final = 50
"""The same limit as in CloudTrail."""
UNBOUNDED_END_MS: Final = 2**53 - 1
"""The end time of a query that specifies none."""
ACCESS_KEY_ATTRIBUTE: Final = "AccessKeyId"
HAS_ERROR_ATTRIBUTE: Final = "HasError"
"""The only lookup attribute that CloudTrail does not have."""
_QUERY_DIGEST_BYTES: Final = 8
Bytes8 = Annotated[bytes, msgspec.Meta(min_length=_QUERY_DIGEST_BYTES, max_length=_QUERY_DIGEST_BYTES)]


class EventQuery(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """Selects events of one account."""

    account: str
    """The account that owns the key, or that of the caller if there is no key."""
    start: Milliseconds
    end: Milliseconds
    """Inclusive, like ``start``."""
    attribute: str = ""
    """The lookup attribute to filter by, as named in ``core.audit.lookup``; empty for all events."""
    value: str = ""


class EventPageRequest(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """A customer's request for one page of a query's results."""

    query: EventQuery
    token: str
    """The pagination token from the previous page; empty for the first page."""
    limit: Annotated[int, msgspec.Meta(ge=1, le=MAX_EVENTS_PER_PAGE)]


class LookupPermit(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """A module's signed statement that the bearer may read this page of events."""

    module: ModuleIdField
    """The module that authorized the request."""
    expires: Milliseconds
    """When the permit expires, which is when the customer's authenticated request does."""
    page: EventPageRequest


class SignedAuditChainHead(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """A module's statement of where an account's hash chain ends, so that a reader cannot omit the newest events."""

    module: ModuleIdField
    time: Milliseconds
    account: str
    end: HashChainHead
    since: Milliseconds
    """Events before this time were written in an older format without per-account hash chains, and so are not in the
    chain; 0 if there are none.
    """


LOOKUP_AUTHORIZATION_CODEC: Final[SignedMessageCodec[LookupPermit]] = SignedMessageCodec(
    LookupPermit, DomainSeparationLabel.EVENT_PERMIT, "a permit to read events"
)
SIGNED_CHAIN_HEAD_CODEC: Final[SignedMessageCodec[SignedAuditChainHead]] = SignedMessageCodec(
    SignedAuditChainHead,
    DomainSeparationLabel.ACCOUNT_END,
    "a module's signed statement of an account's last audit event",
)


class AuditTrailCursor(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """The pagination position in one module's events, which are listed newest first."""

    module: ModuleIdField
    end: HashChainHead
    """The end of the account's hash chain without the events that were already returned."""


class PageToken(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """The position at which a page starts. A page token grants no access."""

    version: Literal[1]
    query: Bytes8
    """Digest of the query, because a token is valid only for the query that it was issued for."""
    latest: Milliseconds
    """Time of the last returned event. For modules without a cursor, only events up to this time are listed."""
    places: tuple[AuditTrailCursor, ...]


_TOKEN_CODEC: Final[StrictCodec[PageToken]] = StrictCodec(PageToken, "a page token")


def encode_page_token(query: EventQuery, latest: int, places: tuple[AuditTrailCursor, ...]) -> str:
    """Return the token for the next page."""
    return (
        urlsafe_b64encode(_TOKEN_CODEC.encode(PageToken(1, _compute_query_digest(query), latest, places)))
        .decode()
        .rstrip("=")
    )


def decode_page_token(page: EventPageRequest) -> PageToken:
    """Return the position at which a page starts; raises FormatError unless its token was issued for this query."""
    if not page.token:
        return PageToken(1, _compute_query_digest(page.query), page.query.end, ())
    try:
        encoded = urlsafe_b64decode(page.token + "=" * (-len(page.token) % 4))
    except ValueError:
        encoded = b""
    token = _TOKEN_CODEC.decode(encoded)
    if token.query != _compute_query_digest(page.query):
        raise FormatError("the page token belongs to another query")
    return token


def _compute_query_digest(query: EventQuery) -> bytes:
    return sha256(msgspec.msgpack.encode(query))[:_QUERY_DIGEST_BYTES]


class AuditTrailEvents(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """An event reader's results for one module, newest first.

    If the query has no attribute, the records are returned as stored in the audit trail, where each group links to the
    previous one. The last group predates the query's start, which proves that nothing is missing. With an attribute,
    each matching event is returned on its own, and completeness cannot be verified.
    """

    module: ModuleIdField
    statement: bytes
    """The module's SignedAuditChainHead; empty if the module is unreachable or the reader has not caught up."""
    since: Milliseconds
    """The account's events before this time are no longer in the index; 0 if the index has them all."""
    until: Milliseconds
    """When the reader was last up to date with the module's audit trail."""
    uses: tuple[bytes, ...]
    """Encoded AuditRecordsForAccount."""
    has_more: bool
    """Whether there are older events."""


RESPONSE_CODEC: Final[StrictCodec[tuple[AuditTrailEvents, ...]]] = StrictCodec(
    tuple[AuditTrailEvents, ...], "a response from an event reader"
)
