"""``keystead principal``: manages the users, roles, access keys and sessions of the identity store."""

import json
import os
from collections.abc import Iterable, Iterator
from contextlib import AbstractContextManager, ExitStack, contextmanager, suppress
from pathlib import Path
from typing import Final

import msgspec
from msgspec import UNSET, UnsetType
from msgspec.structs import replace

from keystead import errors
from keystead.admin.audit.principal_commands import open_audit_trail_for_command
from keystead.admin.common.identity_store import build_unreadable_store_error, open_identity_store
from keystead.admin.iam.other_hosts import warn_of_hosts_without_change
from keystead.admin.iam.policy_review import (
    describe_bucket_contexts,
    describe_misplaced_claims,
    find_policy_problems,
)
from keystead.client.access.access_key_usage import AccessKeyReport, AccessKeyUsage
from keystead.client.streams import read_file
from keystead.core.identities import principals
from keystead.core.identities.issuers import Issuers
from keystead.core.identities.last_used import LastUses, decode_last_used_times
from keystead.core.identities.managed_policies import resolve_all_managed_policies
from keystead.core.identities.revocations import revoke_old_sessions_on_reactivation
from keystead.core.identities.session import StsSession, check_session, describe_session, format_iso_time
from keystead.core.identities.signer_public_key import parse_signer_public_key
from keystead.core.identities.store import IdentityStore
from keystead.core.identities.web_trust import find_provider_problems
from keystead.core.objects.policy_validation import describe_idle_s3_deny
from keystead.core.policy.document import INVALID_JSON_MESSAGE, PolicyDocument, PolicyKind, parse_policy
from keystead.core.policy.enforceability import require_enforceable_policy
from keystead.core.text import MAX_FILE_BYTES, decode_text, describe_position, find_lookalike
from keystead.host import data_directory, endpoint, safe_paths, service_names, system
from keystead.host.advice import build_missing_installation_error, complete_commands
from keystead.host.arguments import parse_unique_pairs
from keystead.host.service_user import act_as_owner
from keystead.host.terminal import ExitStatus, print_message
from keystead.output.credentials import ProcessCredentials, format_credentials
from keystead.output.formatting import format_command
from keystead.output.result import Fields, Remark, Result, Table
from keystead.persistence.engines.engine import is_postgresql_url
from keystead.persistence.stores.sealed_file import format_sealed_file_name
from keystead.persistence.stores.shared_store import IDENTITY_STORE_NAME
from keystead.primitives import presence
from keystead.primitives.digest import sha256
from keystead.primitives.randomness import SystemRandomness
from keystead.services.authentication import last_use_store
from keystead.services.authentication.audit_trail import ChangeRecorder
from keystead.services.authentication.changes import lock_for_change
from keystead.services.authentication.credentials import CredentialStore

_HIGHEST_CHARACTER_IN_POLICIES: Final = "\xff"
"""The highest code point that a policy may contain."""
_COMPACT_JSON_INDENT: Final = -1


def read_text(path: Path, max_bytes: int = MAX_FILE_BYTES) -> str:
    """Return the text of a file; raises OperatorError if the file cannot be read or decoded."""
    try:
        return decode_text(read_file(path, max_bytes))
    except errors.FormatError as error:
        raise errors.ForbiddenError(f"{path}, {error}", "save the file as UTF-8") from None


def read_policy(path: Path, kind: PolicyKind) -> tuple[str, PolicyDocument]:
    """Read a policy file, and return both its text and the parsed document.

    Raises NotFoundError if the file is unreadable, and ForbiddenError if the policy is invalid.
    """
    text = read_text(path)
    try:
        return text, parse_policy(text, kind)
    except errors.ServiceError as error:
        foreign = next(
            (
                describe_position(text, index)
                for index, character in enumerate(text)
                if character > _HIGHEST_CHARACTER_IN_POLICIES
            ),
            "",
        )
        syntax_error = describe_json_error(text)
        where = syntax_error or foreign or find_lookalike(text)
        problem = error.message or error.code
        if syntax_error and not foreign:  # ``where`` has the position already
            problem = f"{INVALID_JSON_MESSAGE}."
        raise errors.ForbiddenError(f"{path}{where and ', '}{where}: {problem}", "correct the policy") from None


def describe_json_error(text: str) -> str:
    """Return the position and cause of a JSON syntax error; an empty string if there is none."""
    try:
        json.loads(text)
    except json.JSONDecodeError as error:
        if "trailing comma" in error.msg:
            return f"{describe_position(text, error.pos)}, a comma after the last value"
        return f"{describe_position(text, error.pos)}, {error.msg[:1].lower()}{error.msg[1:]}"
    except ValueError, RecursionError:
        return ""
    return ""


class PrincipalAttachments(msgspec.Struct, frozen=True, kw_only=True):
    """Policies, boundary, tags and default key of a user, a role or a session."""

    policies: tuple[Path, ...]
    boundary: Path | None = None
    tags: tuple[str, ...]
    """Tags as ``KEY=VALUE``."""
    default_key: str = ""
    trust: Path | None = None
    max_session_seconds: int = principals.DEFAULT_MAX_SESSION_SECONDS
    """The role's MaxSessionDuration."""


class TemporaryCredentialsOptions(msgspec.Struct, frozen=True, kw_only=True):
    """Options of a new session."""

    name: str
    seconds: int
    second_factor: bool
    attachments: PrincipalAttachments


class IdentityReport(msgspec.Struct, frozen=True):
    """One entry of ``keystead principal list --json``."""

    arn: str
    unique_id: str
    access_keys: list[str]
    tags: dict[str, str]
    policies: list[str]
    boundary: str
    """A policy document, or the ARN of a managed policy."""
    default_key: str
    trust: str
    """The trust policy as it is stored, with unique ids in place of ARNs."""
    longest: int
    """The role's MaxSessionDuration in seconds."""
    description: str
    created: str
    """When the principal was created; empty if an earlier version of Keystead created it and recorded no time."""
    policy_names: list[str]
    managed_policies: list[str]
    """The ARNs of the attached managed policies."""
    inactive_access_keys: list[str]
    signers: dict[str, str]
    """For each access key whose secret only its owner has, the value of ``keystead:SignedWith`` for key policies."""
    access_key_usage: list[AccessKeyReport] | UnsetType = UNSET
    """Only in the output of ``list`` and ``show``."""


def create_access_key(data: Path, name: str) -> Result:
    """Create an access key, and return its secret, which cannot be shown again."""
    remarks = []
    with lock_identity_store(data, "key") as credentials:
        arn, key = principals.expand_to_arn(credentials.identities, name), credentials.generate_access_key("AKIA")
        now = system.HostClock().now()
        credentials.replace_identities(principals.add_access_key(credentials.identities, arn, key, now))
        if arn == credentials.identities[0].arn and endpoint.should_store_credentials(data):
            for directory in (
                data,
                *[
                    data / data_directory.REGIONS_DIRECTORY / region
                    for region in data_directory.DataDirectory(data).list_additional_regions()
                ],
            ):
                endpoint.write_credentials(directory, endpoint.RootCredentials(key.id, key.secret.decode()))
            remarks.append(Remark(f"{format_command('env')} now prints this key"))
    return replace(_describe_credentials(f"created the access key {key.id} for {arn}", key), remarks=remarks)


def add_signer_key(data: Path, name: str, public_key_text: str) -> Result:
    """Register an access key by its public key, without the secret, and return its ID; raises OperatorError."""
    key_id, public = parse_signer_public_key(public_key_text)
    change = IdentityChange(data, "key")
    with change.lock() as credentials:
        stored, now = credentials.current, system.HostClock().now()
        owner = principals.find_identity(stored.identities, name)
        if not any((key.id, key.public, key.active) == (key_id, public, True) for key in owner.keys):
            identities = principals.add_access_key(
                stored.identities, owner.arn, principals.AccessKey(key_id, b""), now, public
            )
            # The owner chooses the ID of such a key, so the same key may have been registered and revoked before. Its
            # old sessions must stay revoked.
            ended = revoke_old_sessions_on_reactivation(stored.ended, stored.identities, identities, now)
            change.save(credentials, identities=identities, ended=ended)
    verdict = f"registered {key_id} for {owner.arn}" if change.has_changed else f"{owner.arn} already has {key_id}"
    return Result(
        report={"registered": key_id}, changed=change.has_changed, headlines=[Remark(verdict)], lines=[key_id]
    )


def create_session(data: Path, name: str, options: TemporaryCredentialsOptions) -> Result:
    """Create a session and return its temporary credentials."""
    session, token = issue_session(data, name, options)
    expires = format_iso_time(session.expires)
    return _describe_credentials(f"created a session of {session.arn} until {expires}", session.key, token, expires)


def issue_session(data: Path, name: str, options: TemporaryCredentialsOptions) -> tuple[StsSession, str]:
    """Create a session, record it in the audit trail, and return it with its token."""
    policies = tuple(load_policy(path, PolicyKind.SESSION) for path in options.attachments.policies)
    with open_store_directory(data) as disk:
        credentials = open_identity_store(disk)
    identity, now = principals.find_identity(credentials.identities, name), system.HostClock().now()
    for warning in warn_of_misplaced_claims(identity.arn, policies, credentials.current.issuers):
        print_message(warning.text)
    session = StsSession(
        key=credentials.generate_access_key("ASIA"),
        arn=identity.arn,
        unique_id=identity.unique_id,
        name=options.name,
        issued=now,
        expires=now + options.seconds * 1000,
        second_factor=options.second_factor,
        policies=policies,
        tags=parse_unique_pairs(options.attachments.tags, "--tag"),
    )
    check_session(session, identity)
    with (
        open_store_directory(data),  # the service could not continue an audit file that belongs to root
        translate_store_errors(),
        open_audit_trail_for_command(data, "session") as (trail, event),
    ):
        trail.record(replace(event, concerned={identity.arn: describe_session(session)}))
    return session, credentials.create_session_token(session)


def list_principals(data: Path) -> Result:
    """Return all principals."""
    identities = read_identity_store(data).identities
    usage = read_access_key_usage(data)
    rows: list[list[str | list[str]]] = []
    for identity in identities:
        keys = [usage.describe(key) for key in identity.keys]
        tags = [f"{key}={value}" for key, value in identity.tags.items()]
        count = len(identity.policies) + len(identity.managed)
        bounded = " in a boundary" if identity.boundary else ""
        name = identity.arn.removeprefix(f"arn:aws:iam::{identities[0].account}:")  # as other commands accept it
        rows.append([name, keys, tags, f"{count or ''}{bounded}", identity.default_key])
    table = Table(("principal", "access keys", "tags", "policies", "default key"), rows)
    return Result(report=[_build_report(identity, usage) for identity in identities], lines=[table])


def show_principal(data: Path, name: str) -> Result:
    """Return everything about one principal except its secrets."""
    identity = principals.find_identity(read_identity_store(data).identities, name)
    usage = read_access_key_usage(data)
    report = _build_report(identity, usage)
    fields = {
        "ARN": [report.arn],
        "unique ID": [report.unique_id],
        "description": [report.description],
        "created": [report.created],
        "access keys": [usage.describe(key) for key in identity.keys],
        "tags": [f"{key}={value}" for key, value in report.tags.items()],
        "default key": [report.default_key],
        **{f"policy {title}": _indent_policy(text) for title, text in identity.inline_policies.items()},
        "managed policies": report.managed_policies,
        "boundary": _indent_policy(report.boundary),
        "trust policy": _indent_policy(report.trust),
        "longest session": [f"{report.longest} s"] if ":role/" in report.arn else [],
    }
    return Result(report=report, lines=[Fields(fields)])


def _indent_policy(text: str) -> list[str]:
    """Pretty-print a JSON policy as a list of lines. If ``text`` is a managed policy's ARN, it is the only line."""
    return msgspec.json.format(text).split("\n") if text.startswith("{") else [text]


def check_stored_policies(data: Path) -> Result:
    """Return warnings about the stored policies, with the exit status 6 (``WAITING``) if there are any.

    A bucket's ARN as the encryption context is listed, but does not count where it only narrows access.
    """
    findings: dict[str, list[str]] = {}
    has_problems = False
    stored = read_identity_store(data)
    trust_problems = {identity.arn: find_trust_problems(identity, stored.issuers) for identity in stored.identities}
    for arn, documents in _list_policies(stored):
        problems = [problem for document in documents for problem in find_policy_problems(document)]
        problems += trust_problems.get(arn, ())
        for document in documents:
            problems += describe_misplaced_claims(document, stored.issuers)
        harmless = {text for document in documents for text in describe_bucket_contexts(document, only_harmless=True)}
        has_problems = has_problems or not harmless.issuperset(problems)
        if problems:
            findings[arn] = list(dict.fromkeys(problems))
    headline = Remark(
        f"checked the policies of {len(stored.identities)} principals, and {len(stored.policies)} managed policies",
        ["not checked: key policies, bucket policies, and versions of managed policies other than the default"],
    )
    return Result(
        report=findings,
        headlines=[headline],
        lines=[f"{arn}: {line}" for arn, lines in findings.items() for line in lines],
        status=ExitStatus.WAITING if has_problems else ExitStatus.DONE,
    )


def find_trust_problems(identity: principals.Identity, issuers: Issuers) -> list[str]:
    """Return a warning for each statement of a role's trust policy that names a provider but can match no token."""
    if not identity.trust:
        return []
    problems = find_provider_problems(parse_policy(identity.trust, PolicyKind.TRUST), identity.account, issuers)
    return list(map(complete_commands, problems))


def warn_of_misplaced_claims(arn: str, policies: Iterable[str], issuers: Issuers) -> list[Remark]:
    """Warn if these identity policies, boundaries or session policies depend on a claim of one of these issuers."""
    return [Remark(f"warning: {arn}: {problem}") for problem in list_misplaced_claims(policies, issuers)]


def list_misplaced_claims(policies: Iterable[str], issuers: Issuers) -> Iterator[str]:
    """Describe each statement of these policies that depends on a claim of one of these issuers."""
    for text in policies:
        if text.startswith("{"):  # a boundary can also be empty, or an ARN
            yield from describe_misplaced_claims(parse_policy(text, PolicyKind.IDENTITY), issuers)


def _list_policies(stored: IdentityStore) -> Iterator[tuple[str, list[PolicyDocument]]]:
    """Yield the ARN and policies of each principal, and of each managed policy that is not in use."""
    for identity in resolve_all_managed_policies(stored.identities, stored.policies):
        texts = [(text, PolicyKind.IDENTITY) for text in identity.policies]
        texts += [(identity.boundary, PolicyKind.BOUNDARY), (identity.trust, PolicyKind.TRUST)]
        yield identity.arn, [parse_policy(text, kind) for text, kind in texts if text]
    in_use = {arn for identity in stored.identities for arn in (*identity.managed, identity.boundary)}
    for policy in stored.policies:
        if policy.arn not in in_use:
            yield policy.arn, [parse_policy(policy.text, PolicyKind.IDENTITY)]


def read_identity_store(data: Path) -> IdentityStore:
    """Return the identity store of a data directory; raises OperatorError."""
    with open_store_directory(data) as disk:
        return open_identity_store(disk).current


def read_access_key_usage(data: Path) -> AccessKeyUsage:
    """Return the last uses that this host knows, which include those on other hosts; raises OperatorError."""
    directory = data / service_names.AUTHENTICATION_SERVICE / last_use_store.DIRECTORY_NAME
    uses: LastUses = {}
    with open_store_directory(data):
        try:
            if content := system.HostDisk(directory).read(last_use_store.FILE_NAME):
                uses = decode_last_used_times(content)
        except (OSError, errors.OperatorError, errors.FormatError) as error:  # must not prevent a revocation
            print_message(f"warning: cannot read when access keys were last used: {error}")
    return AccessKeyUsage(uses, system.HostClock().now())


class IdentityChange:
    """A change of the identity store, which the audit trail records under a subcommand of ``keystead principal``."""

    def __init__(self, data: Path, subcommand: str) -> None:
        self._data = data
        self._subcommand = subcommand
        self.status = ExitStatus.DONE
        """The exit status of a revocation: ``WAITING`` if another host has not confirmed the change."""
        self.has_changed = False

    def save(self, credentials: CredentialStore, **fields: object) -> None:
        """Give the locked store these fields. If it has them already, write nothing."""
        changed = replace(credentials.current, **fields)
        if changed != credentials.current:
            credentials.save_new_version(changed)
            self.has_changed = True

    @contextmanager
    def lock(self) -> Iterator[CredentialStore]:
        """Lock the store against other processes and hosts, and afterwards name those that lack the change.

        Raises OperatorError.
        """
        database = find_shared_database(self._data)
        with (
            open_store_directory(self._data) as disk,
            translate_store_errors(),
            open_audit_trail_for_command(self._data, self._subcommand) as (trail, event),
            lock_for_change(disk, SystemRandomness(), database, ChangeRecorder(trail, event)) as credentials,
        ):
            yield credentials
            generation = credentials.file.generation
        # Also if nothing has changed: an operator may repeat a command to see whether it has arrived.
        if database:
            self.status = warn_of_hosts_without_change(self._data, database, trail.operator, generation)


def lock_identity_store(data: Path, subcommand: str) -> AbstractContextManager[CredentialStore]:
    """Lock the identity store for a change that ends nobody's access, and so may reach other hosts later."""
    return IdentityChange(data, subcommand).lock()


def find_shared_database(data: Path) -> str:
    """Return the URL of the database through which hosts share the identity store; empty if there is none.

    The URL has the authentication service's credentials, because root changes the store as that service's user.
    """
    installation = data_directory.DataDirectory(data).read_installation()
    repository = (installation and installation.repository) or ""
    return repository if is_postgresql_url(repository) else ""


@contextmanager
def translate_store_errors() -> Iterator[None]:
    """Convert errors that prevent a change of the identity store into an OperatorError with a remedy."""
    try:
        yield
    except errors.UnknownSealingKey as error:
        raise errors.OperatorError(
            str(error),
            "try again in a second: this host may still be waiting for the identity store's encryption key. "
            "If no host has that key, restore the identity store from a backup with "
            f"{format_command('principal', 'reinstate')}",
        ) from None
    except errors.ConflictError:
        raise errors.OperatorError(
            "another host changed the principals at the same moment, so nothing was changed here", "repeat the command"
        ) from None
    except errors.RepositoryError as error:
        raise errors.OperatorError(
            f"sharing the identity store with the other hosts failed: {error}",
            f"see what is wrong with the database in {format_command('status')}, and repeat the command",
        ) from None
    except errors.NotWrittenDown as error:
        raise errors.OperatorError(
            f"nothing was changed, because the audit trail cannot be written: {error}",
            "free some disk space, or check the audit trail for damage",
        ) from None
    except errors.NeedsHigherLevel:
        raise errors.ForbiddenError(
            "the identity store still has the format of Keystead 0.2, which cannot hold this change",
            f"first run {format_command('principal', 'replace-keys')}",
        ) from None
    except (errors.FormatError, errors.SealError) as error:
        raise build_unreadable_store_error(error) from None


@contextmanager
def open_store_directory(data: Path) -> Iterator[system.HostDisk]:
    """Yield the identity store's directory. Within the block, root acts as the user who owns the store.

    Raises OperatorError if the directory is missing, or belongs to a user that this process cannot become.
    """
    directory = data / service_names.AUTHENTICATION_SERVICE
    if not presence.is_dir(directory):
        raise build_missing_installation_error(data)
    sealed = directory / format_sealed_file_name(IDENTITY_STORE_NAME)
    # Check the owner of the file if it exists, because the directory may belong to root, as container volumes do.
    # Otherwise the directory decides: its owner could replace the file with a link to one that root owns.
    owned = sealed if directory.stat().st_uid == 0 and os.access(sealed, os.F_OK) else directory
    with ExitStack() as stack:
        with suppress(PermissionError):  # a container may forbid it, which the next line reports
            stack.enter_context(act_as_owner(owned))
        if os.getuid() == 0 and not os.access(owned, os.F_OK, effective_ids=True):
            raise errors.ForbiddenError(
                f"root uses {directory} as its owner, who may not enter the directories above it",
                f"move {data} to a directory that this user may enter; if it is only a copy, you can give it to root",
            )
        safe_paths.require_own_directory(owned)
        yield system.HostDisk(directory)


def load_policy(path: Path, kind: PolicyKind, replaced: Iterable[str] = ()) -> str:
    """Read a policy and return it as compact JSON. Warn about policy elements that can never match a request.

    Raises ForbiddenError for a statement without effect, unless one of the stored policies ``replaced`` has it.
    """
    text, document = read_policy(path, kind)
    try:
        require_enforceable_policy(document, replaced=replaced, describe_idle_deny=describe_idle_s3_deny)
    except errors.ServiceError as error:
        raise errors.ForbiddenError(f"{path}: {error.message}", "correct the policy") from None
    for problem in find_policy_problems(document):
        print_message(f"warning: {path}: {problem}")
    return msgspec.json.format(text, indent=_COMPACT_JSON_INDENT)


def describe_identity(
    verdict: str,
    identity: principals.Identity,
    remarks: Iterable[Remark] = (),
    *,
    changed: bool,
    status: ExitStatus = ExitStatus.DONE,
) -> Result:
    """Return the result of a change to a principal, whose standard output is the ARN."""
    return Result(
        report=_build_report(identity),
        changed=changed,
        headlines=[Remark(verdict)],
        lines=[identity.arn],
        remarks=list(remarks),
        status=status,
    )


def _build_report(identity: principals.Identity, usage: AccessKeyUsage | None = None) -> IdentityReport:
    return IdentityReport(
        arn=identity.arn,
        unique_id=identity.unique_id,
        access_keys=[key.id for key in identity.keys],
        tags=dict(identity.tags),
        policies=list(identity.policies),
        boundary=identity.boundary,
        default_key=identity.default_key,
        trust=identity.trust,
        longest=identity.longest,
        description=identity.description,
        created=format_iso_time(identity.created) if identity.created else "",
        policy_names=list(identity.inline_policies),
        managed_policies=list(identity.managed),
        inactive_access_keys=[key.id for key in identity.keys if not key.active],
        signers={key.id: sha256(key.public).hex() for key in identity.keys if key.public},
        access_key_usage=UNSET if usage is None else [usage.build_report(key) for key in identity.keys],
    )


def _describe_credentials(verdict: str, key: principals.AccessKey, token: str = "", expiration: str = "") -> Result:
    credentials = ProcessCredentials(
        key.id, key.secret.decode(), session_token=token or UNSET, expiration=expiration or UNSET
    )
    return Result(report=credentials, changed=True, headlines=[Remark(verdict)], lines=format_credentials(credentials))
