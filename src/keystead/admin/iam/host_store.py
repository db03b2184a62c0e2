"""Lets the access commands read and write the identity store of this host."""

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress

from msgspec.structs import replace

from keystead.admin.iam import evidence
from keystead.admin.iam.host_lookup import HostKeyLookup, LookupOptions, read_endpoint
from keystead.admin.iam.principals import IdentityChange, read_access_key_usage, read_identity_store
from keystead.admin.iam.profile_trust import collect_certificates
from keystead.admin.iam.stored_policies import PolicySearch, is_mentioned
from keystead.client.access.access_key_usage import AccessKeyUsage
from keystead.client.access.key_revocation import ACCESS_KEY_ID_PATTERN
from keystead.client.access.key_search import search_through_front_end
from keystead.client.access.store import Change, KeyDeletion, KeySearch, Outcome, Part
from keystead.client.profile_file import Profile
from keystead.core.access.administrators import list_unique_ids
from keystead.core.access.callers import CallerDirectory
from keystead.core.access.keys import KeyFacts
from keystead.core.identities import client_certificates, principals
from keystead.core.identities.access_jobs import omit_naming_statement
from keystead.core.identities.key_history import list_access_keys
from keystead.core.identities.managed_policies import index_default_versions
from keystead.core.identities.principals import AccessKey, Identities, Identity, LongTermKey
from keystead.core.identities.revocations import MAX_SESSION_DURATION_MS
from keystead.core.keys.attachments import KeyGrant
from keystead.core.operations.access.grant_index import to_policy_grant
from keystead.errors import ForbiddenError, NotFoundError, OperatorError
from keystead.host.advice import format_command, get_cluster_options
from keystead.host.endpoint import read_credentials
from keystead.host.system import HostClock
from keystead.output.coverage import Unread
from keystead.primitives.randomness import SystemRandomness
from keystead.services.authentication.access_key_generation import generate_access_key


class HostStore:
    """An ``AccessStore`` that reads everything, and makes each change at once."""

    def __init__(self, options: LookupOptions) -> None:
        self._options = options
        self._data = options.data
        self.region = options.region

    def read_identities(self, _name: str | None, *_needed: Part) -> Identities:
        """Return the principals of all accounts."""
        try:
            return read_identity_store(self._data).identities
        except NotFoundError as error:
            raise NotFoundError(error.problem, f"away from the host, add --iam; otherwise {error.next_step}") from None

    def list_unread(self, *_parts: Part) -> list[Unread]:
        """Return nothing, because no policy limits the host."""
        return []

    def read_callers(self, _identity: Identity) -> tuple[CallerDirectory, list[str]]:
        """Return all policies."""
        return CallerDirectory(read_identity_store(self._data), HostClock().now()), []

    def read_reachable_callers(self, identity: Identity) -> tuple[CallerDirectory, list[str]]:
        """Return all policies."""
        return self.read_callers(identity)

    def read_managed_policies(self, _identity: Identity) -> Mapping[str, str]:
        """Return the default version of every managed policy."""
        return index_default_versions(read_identity_store(self._data).policies)

    def find_keys_that_name(self, identity: Identity) -> tuple[list[KeyFacts], list[str]]:
        """Search the repository of each region."""

        def has_name(key: KeyFacts) -> bool:
            if identity.unique_id in list_unique_ids(grant.grantee for grant in key.grants or ()):
                return True
            policy = key.assumed_policy
            return is_mentioned(identity, policy) and is_mentioned(identity, omit_naming_statement(policy))

        return self._search_repositories(has_name)

    def search_keys(self, search: KeySearch) -> tuple[list[KeyFacts], list[str]]:
        """Search the repository of each region. The authentication service's pod may not read that."""
        if get_cluster_options():
            return search_through_front_end(self.open_lookup, search)
        return self._search_repositories(search.select)

    def _search_repositories(self, select: Callable[[KeyFacts], bool]) -> tuple[list[KeyFacts], list[str]]:
        keys = []

        def collect(key: KeyFacts, grants: tuple[KeyGrant, ...]) -> Iterator[str]:
            key = replace(key, policy=key.assumed_policy, grants=tuple(map(to_policy_grant, grants)))
            if select(key):
                keys.append(key)
                yield key.arn

        search = PolicySearch(collect)
        search.run(self._data)
        return keys, search.gaps

    def read_usage(self, _keys: Iterable[LongTermKey]) -> AccessKeyUsage:
        """Return the last uses of all access keys."""
        return read_access_key_usage(self._data)

    def open_lookup(self, account: str, region: str | None = None) -> HostKeyLookup:
        """Return the keys as the account's root user sees them."""
        return HostKeyLookup(replace(self._options, region=region or self.region), account)

    def prepare_profile(self, name: str, region: str) -> Profile:
        """Return a profile with this host's endpoints and certificates."""
        endpoint = read_endpoint(self._options)
        urls = {"sts": endpoint.identity, "iam": endpoint.identity, "s3": endpoint.storage}
        services = {service: url for service, url in urls.items() if url}
        certificates = collect_certificates(self._data, endpoint, endpoint.ca_bundle)
        return Profile(name=name, region=region, endpoint=endpoint.url, services=services, certificates=certificates)

    def list_deleted_access_keys(self, user: Identity) -> list[str]:
        """Return the deleted access keys in the store's history, except the successors of present keys."""
        keys = list_access_keys(read_identity_store(self._data))
        deleted = [key for key in keys if key.is_deleted and key.id and key.owner == user.unique_id]
        has_lost_successor = any(gone.created > present.created for gone in deleted for present in user.keys)
        return [] if has_lost_successor else [key.id for key in deleted]

    def is_revoked(self, profile: Profile) -> bool:
        """Return whether no principal has the profile's access key."""
        return all(key.id != profile.access_key_id for identity in self.read_identities(None) for key in identity.keys)

    def confirm_removal(self, name: str) -> Outcome | None:
        """Search this host's audit trail, and ask the other hosts."""
        removed = evidence.find_removed_principal(self._data, read_identity_store(self._data), name)
        if removed is None:
            return None
        change = IdentityChange(self._data, "revoke-access")
        with change.lock() as credentials:
            if any(known.name == removed.name for known in credentials.identities):  # another host has just added it
                return None
        return Outcome(removed, AccessKey("", b""), self.name_installation(), status=change.status, has_changed=False)

    def may_be_access_key(self, word: str) -> bool:
        """Search all accounts. A trial's root user can have an access key with any ID."""
        if any(key.id == word for identity in self.read_identities(None) for key in identity.keys):
            return True
        return ACCESS_KEY_ID_PATTERN.fullmatch(word) is not None and self._has_existed(word)

    def _has_existed(self, key_id: str) -> bool:
        return evidence.has_had_item(self._data, read_identity_store(self._data), None, "keys", key_id)

    def delete_access_keys(self, key_ids: Sequence[str]) -> KeyDeletion:
        """Delete access keys of any account, in one change."""
        usage = read_access_key_usage(self._data)
        known = {key.id for identity in self.read_identities(None) for key in identity.keys}
        known |= {key_id for key_id in key_ids if key_id not in known and self._has_existed(key_id)}
        change = IdentityChange(self._data, "revoke")
        with change.lock() as credentials:
            identities = credentials.identities
            found = {key: identity.arn for identity in identities for key in identity.keys if key.id in key_ids}
            owners = {key.id: arn for key, arn in found.items()}
            for key_id in key_ids:
                if key_id in owners:
                    identities = principals.remove_access_key(identities, key_id)
                elif key_id not in known:
                    problem = f"nothing was revoked, because there is no access key {key_id}"
                    raise evidence.build_unknown_error(problem, "principal", "list")
            if (root := read_credentials(self._data)) is not None and root.access_key_id in owners:
                raise ForbiddenError(
                    f"this access key is still in use: clients get it from {format_command('env')}",
                    "first create a new access key for the root user by running "
                    f"{format_command('principal', 'key', 'root')}",
                )
            change.save(credentials, identities=identities)
        return KeyDeletion(owners, usage.list_warnings(found), self.name_installation(), change.status)

    def apply(self, change: Change) -> Outcome:
        """Decide and write while the store is locked."""
        stored = IdentityChange(self._data, change.event)
        with stored.lock() as credentials:
            identities, now = credentials.identities, HostClock().now()
            if change.may_create and all(identity.arn != change.arn for identity in identities):
                unique_id = credentials.generate_id(principals.get_unique_id_prefix(change.arn))
                identities = principals.put_identity(identities, Identity(change.arn, unique_id, created=now))
            before = principals.find_identity(identities, change.arn)
            after = change.decide(before)
            if after.inline_policies == before.inline_policies:  # in any order
                after = replace(after, policies=before.policies, policy_names=before.policy_names)
            identities = principals.put_identity(identities, after)
            for deleted in set(before.keys) - set(after.keys):
                identities = principals.remove_access_key(identities, deleted.id)
            if before.certificates and not after.certificates:
                identities = client_certificates.remove_certificates(identities, before.arn, None)
            key = AccessKey("", b"")
            if change.adds_access_key:
                key = generate_access_key("AKIA", SystemRandomness())
                identities = principals.add_access_key(identities, change.arn, key, now)
            stored.save(credentials, identities=identities)
            cutoffs = [entry.before for entry in credentials.current.ended if entry.name == before.unique_id]
            ends_sessions = change.ends_sessions and credentials.has_rotatable_keys
            if ends_sessions:  # also if none is recorded, because the audit trail may be incomplete
                now = HostClock().now()
                credentials.revoke_sessions(before.unique_id, now, now)
        since = max([now - MAX_SESSION_DURATION_MS, *cutoffs])
        has_changed = stored.has_changed or (ends_sessions and self._has_new_session(before.arn, since))
        installation = self.name_installation()
        return Outcome(before, key, installation, ends_sessions, status=stored.status, has_changed=has_changed)

    def _has_new_session(self, arn: str, since: int) -> bool:
        with suppress(OperatorError):  # must not look like a failed revocation
            changes = evidence.read_recorded_changes(self._data, since)
            return any(resource == arn and "accessKeyId" in details for resource, details in changes)
        return True

    def name_installation(self) -> str:
        """Return the namespace, or the data directory with its URL."""
        if options := get_cluster_options():
            _, namespace, *context = options
            return f"the namespace {namespace}" + (f" of the context {context[-1]}" if context else "")
        # Every production host has the same directory, and every trial the same URL.
        url = self._read_url()
        return f"{self._data.absolute()} ({url})" if url else str(self._data.absolute())

    def _read_url(self) -> str:
        try:
            return read_endpoint(self._options).url
        except OSError, OperatorError:  # must not prevent a revocation
            return ""
