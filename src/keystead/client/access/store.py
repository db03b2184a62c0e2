"""What the access commands need from the place where principals are stored."""

from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import Final, Literal, Protocol, TypeAlias

import msgspec

from keystead.client.access.access_key_usage import AccessKeyUsage
from keystead.client.access.key_lookup import KeyLookup
from keystead.client.profile_file import Profile
from keystead.core.access.callers import CallerDirectory
from keystead.core.access.keys import KeyFacts
from keystead.core.identities.principals import AccessKey, Identities, Identity, LongTermKey
from keystead.host.exit_status import ExitStatus
from keystead.output.coverage import Unread

Part: TypeAlias = Literal["inline policies", "managed policies", "access keys"]
"""The parts of a principal that IAM lets a caller read separately."""
UNREAD_ROLES: Final = "the roles that it can assume"
UNREAD_LIMITS: Final = "any permissions boundary or service control policy"
"""IAM shows a caller neither of these two in full. The second can only take access away."""
UNREAD_ACCOUNTS: Final = "the roles of other accounts"
UNREAD_REGIONS: Final = "the keys of other accounts, and of regions in which it had no job"
"""No caller can ever read these two, so they are only named."""


class KeySearch(Protocol):
    """Chooses among the stored keys."""

    searched: list[str]
    """Alias ARNs that end in ``*``. With ``covers_all_keys``, they only name the known regions."""
    covers_all_keys: bool

    def covers(self, key: KeyFacts) -> bool:
        """Return whether the policy and the grants of a key with this ARN and these names are needed."""

    def select(self, key: KeyFacts) -> bool:
        """Return whether a key is wanted."""


class Change(msgspec.Struct, frozen=True, kw_only=True):
    """A change to one user or role."""

    arn: str
    event: str
    """Its name in the audit trail of a host."""
    decide: Callable[[Identity], Identity] = lambda identity: identity
    """Returns the principal with the policies that it should have, and the credentials that it keeps."""
    may_create: bool = False
    adds_access_key: bool = False
    ends_sessions: bool = False

    @property
    def is_revocation(self) -> bool:
        """Whether it only takes access away, which must reach every host."""
        return not (self.may_create or self.adds_access_key)


class Outcome(msgspec.Struct, frozen=True):
    """The result of a change."""

    before: Identity
    access_key: AccessKey
    """Empty unless the change adds one."""
    installation: str
    """Where the change was made: a URL, a data directory or a namespace."""
    has_ended_sessions: bool = False
    is_remote: bool = False
    """Whether the change went through IAM, which neither shows nor deletes KMIP certificates."""
    has_asked_other_hosts: bool = True
    """Whether the command has named any host that lacks the change."""
    status: ExitStatus = ExitStatus.DONE
    """``WAITING`` if another host has not confirmed the change."""
    has_changed: bool = True


class KeyDeletion(msgspec.Struct, frozen=True):
    """The result of deleting access keys by their IDs."""

    owners: Mapping[str, str]
    """The principal of each deleted access key. The others were deleted before."""
    warnings: Sequence[str]
    installation: str
    status: ExitStatus


class AccessStore(Protocol):
    """Reads and writes principals, and decides nothing about their access. All methods raise OperatorError."""

    region: str | None
    """The region that the user has chosen with an option."""

    def read_identities(self, name: str | None, *needed: Part) -> Identities:
        """Return the root user, and at least those whom ``name`` can mean. Parts that are not needed may be unread."""

    def list_unread(self, *parts: Part) -> list[Unread]:
        """Return where reading these parts has been denied."""

    def read_callers(self, identity: Identity) -> tuple[CallerDirectory, list[str]]:
        """Return the policies of a principal that was just changed, and of the roles, with what is left out."""

    def read_reachable_callers(self, identity: Identity) -> tuple[CallerDirectory, list[str]]:
        """Like ``read_callers``, but read all that could give the principal access, even if that takes requests."""

    def search_keys(self, search: KeySearch) -> tuple[list[KeyFacts], list[str]]:
        """Return the selected keys, and what was not searched. This raises no error."""

    def read_managed_policies(self, identity: Identity) -> Mapping[str, str]:
        """Return the documents of those of a principal's managed policies that can be read, by ARN."""

    def find_keys_that_name(self, identity: Identity) -> tuple[list[KeyFacts], list[str]]:
        """Return the keys whose policies or grants name a principal, and what was not searched."""

    def read_usage(self, keys: Iterable[LongTermKey]) -> AccessKeyUsage:
        """Return the last uses of at least these access keys."""

    def open_lookup(self, account: str, region: str | None = None) -> KeyLookup:
        """Return the keys of a region, by default the chosen one."""

    def prepare_profile(self, name: str, region: str) -> Profile:
        """Return a profile that lacks only its access key."""

    def list_deleted_access_keys(self, user: Identity) -> list[str]:
        """Return the IDs of the user's former access keys, as far as they are known."""

    def is_revoked(self, profile: Profile) -> bool:
        """Return whether the access key of a profile is known to be revoked."""

    def name_installation(self) -> str:
        """Return where changes are made: a URL, a data directory or a namespace."""

    def confirm_removal(self, name: str) -> Outcome | None:
        """Ask whether every host has the removal of a principal; return None unless it is known to be removed."""

    def may_be_access_key(self, word: str) -> bool:
        """Return whether a word is the ID of a present or former access key, or cannot be told from one."""

    def delete_access_keys(self, key_ids: Sequence[str]) -> KeyDeletion:
        """Delete access keys. If one is neither present nor known to be deleted, delete none."""

    def apply(self, change: Change) -> Outcome:
        """Make a change. If only a part of it is made, the error says which."""
