"""``keystead kmip``: registers, renews, lists and revokes the certificates of KMIP clients."""

import re
import ssl
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from functools import partial
from pathlib import Path
from typing import Final

import msgspec
from msgspec.structs import replace

from keystead.admin.domain import files
from keystead.admin.iam import evidence
from keystead.admin.iam.confirmed_change import Replacement, replace_principal
from keystead.admin.iam.principals import IdentityChange, lock_identity_store, read_identity_store
from keystead.admin.kmip.rsa_certificate import read_rsa_certificate
from keystead.admin.kmip.server import ServerDescription, describe_server
from keystead.core.identities import client_certificates, principals
from keystead.core.identities.principals import ClientCertificate, Identities, Identity
from keystead.core.identities.session import format_iso_time
from keystead.core.key_text import normalize_key
from keystead.core.keys.kmip import IDENTITY_POLICY_FOR_KMIP_CLIENTS, KMIP_POLICY_NAME, get_owner_name
from keystead.errors import (
    ForbiddenError,
    FormatError,
    NotFoundError,
    OperatorError,
    RepositoryError,
    UsageError,
)
from keystead.host.advice import get_layout
from keystead.host.data_directory import locate_repository
from keystead.host.directory_stamp import hide_from_git
from keystead.host.layout import LayoutName
from keystead.host.stop_signals import postpone_signals
from keystead.host.syncing import sync_with_parent
from keystead.host.system import HostClock
from keystead.output.formatting import format_command
from keystead.output.result import Fields, Remark, Result, Table
from keystead.persistence.engines.engine import run_on_database
from keystead.persistence.keys import kmip_index
from keystead.primitives import presence
from keystead.primitives.certificates import extract_certificates, has_rsa_key
from keystead.primitives.client_certificates import (
    could_be_mistaken_for_issuer,
    create_client_certificate,
    has_root_in_chain,
    read_client_certificate,
)
from keystead.primitives.server_certificates import find_anchor
from keystead.services.authentication.credentials import CredentialStore

CERTIFICATE_FILE: Final = "client.pem"
KEY_FILE: Final = "client.key"
CA_CERTIFICATE_FILE: Final = "ca.pem"
BUNDLE_FILE: Final = "ca-and-client.pem"
"""For clients such as TrueNAS, whose one CA setting must verify both the server and their own certificate."""
_UNREGISTERED_FILE: Final = ".unregistered"
"""Has the fingerprint of a new certificate until it is registered, so that a repeated command can replace its files."""
DEFAULT_VALIDITY_DAYS: Final = 1_825
"""Five years: a long lifetime, because an appliance whose certificate has expired cannot unlock its disks."""
_MAX_COMMON_NAME_CHARACTERS: Final = 64
_FINGERPRINT_PATTERN: Final = re.compile(r"[0-9a-f]{64}")


class CertificateOptions(msgspec.Struct, frozen=True):
    """The options of ``add-client`` and ``renew``."""

    output: Path | None
    certificate: Path | None
    """The client's own certificate; None to create one."""
    days: int | None
    uses_rsa: bool


class CertificateReport(msgspec.Struct, frozen=True):
    """One entry of ``keystead kmip list-clients --json``."""

    client: str
    arn: str
    fingerprint: str
    expires: str
    is_expired: bool


class RegistrationReport(CertificateReport, frozen=True):
    """The JSON output of ``add-client`` and ``renew``."""

    files: list[str]
    host: str | None
    """None if this host has no KMIP service, or its certificate cannot be read."""
    port: int | None


def register_certificate(data: Path, name: str, options: CertificateOptions, *, is_renewal: bool) -> Result:
    """Register a certificate for a new or existing KMIP client, and return the client's connection settings.

    The certificate is either supplied in ``options`` or generated. Raises OperatorError.
    """
    now, server = HostClock().now(), describe_server(data)
    certificate, chain, contents = _prepare_certificate(name, options, now)
    # The files of the first certificate may have been moved to the client, so only renew creates another.
    wanted = certificate if is_renewal or options.certificate else None
    identities = read_identity_store(data).identities
    if existing := _find_valid_certificate(identities, name, wanted, now):
        return _describe_existing_client(*existing, server, None if wanted else options.output)
    if server.certificate:
        rsa_chain = read_rsa_certificate(data)
        authority = server.trusted + (find_anchor(rsa_chain) or rsa_chain)
        _reject_server_certificate(authority + server.certificate + rsa_chain, certificate)
        contents[CA_CERTIFICATE_FILE] = authority
        contents[BUNDLE_FILE] = authority + chain
    earlier_access = [] if is_renewal else _check_earlier_holder(data, name)
    if options.output and KEY_FILE in contents and _clear_unregistered_files(options.output, identities):
        contents = {_UNREGISTERED_FILE: certificate.fingerprint.hex().encode(), **contents}
    # The files come first, because root acts as the service's user while the store is locked.
    with (
        postpone_signals(),  # or Ctrl-C would delete the key of a certificate that has just been registered
        _write_files(options.output, contents) as paths,
        lock_identity_store(data, "kmip-renew" if is_renewal else "kmip-add-client") as credentials,
    ):
        identities = credentials.identities
        arn = _resolve_client(identities, name)
        if not is_renewal:
            identities = _prepare_user(credentials, arn, now)
        elif not principals.find_identity(identities, arn).certificates:
            raise NotFoundError(f"{arn} has no certificate to renew", f"use {format_command('kmip', 'add-client')}")
        identities = client_certificates.add_certificate(identities, arn, certificate, now)
        _reject_conflicting_certificate(identities, certificate)
        credentials.replace_identities(identities)
    user = principals.find_identity(identities, arn)
    remarks = list(_list_next_steps(user, certificate, server))
    if BUNDLE_FILE in paths:
        remarks += _explain_missing_certificates(data, server, chain)
    if earlier_access:
        remedy = f"if the client is someone else, run {format_command('kmip', 'revoke', user.arn, '--all')}"
        remarks.append(Remark(f"{user.arn} existed before, so the client shares:", [*earlier_access, remedy]))
    verdict = Remark(f"added a certificate for {user.arn}" if is_renewal else f"added the KMIP client {user.arn}")
    return replace(_describe_client(user, certificate, server, paths), headlines=[verdict], remarks=remarks)


def _find_valid_certificate(
    identities: Identities, name: str, wanted: ClientCertificate | None, now: int
) -> tuple[Identity, ClientCertificate] | None:
    """Return a client with the wanted certificate, or by default with its newest."""
    arn = _resolve_client(identities, name)
    pairs = [(user, known) for user in identities if user.arn == arn for known in reversed(user.certificates)]
    return next(((user, known) for user, known in pairs if now < known.expires and wanted in {None, known}), None)


def _describe_existing_client(
    user: Identity, certificate: ClientCertificate, server: ServerDescription, output: Path | None
) -> Result:
    remarks = []
    if output is not None and not presence.exists(output / KEY_FILE):
        renew = format_command("kmip", "renew", user.arn, "--output", output)
        remarks.append(Remark(f"did not write to {output}; for another certificate, run: {renew}"))
    verdict = Remark(f"{user.arn} is already a KMIP client")
    return replace(_describe_client(user, certificate, server, {}), changed=False, headlines=[verdict], remarks=remarks)


def restore_policy(data: Path, name: str, *, yes: bool) -> Result:
    """Put the default policy for KMIP clients on an existing client; raises OperatorError."""

    def plan(credentials: CredentialStore) -> Replacement:
        user = principals.find_identity(credentials.identities, _resolve_client(credentials.identities, name))
        if not user.certificates:
            raise NotFoundError(f"{user.arn} is not a KMIP client", f"use {format_command('kmip', 'add-client')}")
        policies = user.inline_policies | {KMIP_POLICY_NAME: IDENTITY_POLICY_FOR_KMIP_CLIENTS}
        return Replacement(user, replace(user, policies=tuple(policies.values()), policy_names=tuple(policies)))

    change = IdentityChange(data, "kmip-restore-policy")
    (user, *_), _ = replace_principal(change, plan, yes=yes)
    former, remarks = user.inline_policies.get(KMIP_POLICY_NAME), []
    if former not in {None, IDENTITY_POLICY_FOR_KMIP_CLIENTS}:
        remarks.append(Remark(f"removed from {user.arn}:", [f"policy {KMIP_POLICY_NAME}: {former}"]))
    return Result(
        report={"arn": user.arn, "policy": KMIP_POLICY_NAME},
        changed=change.has_changed,
        lines=[f"{user.arn} {'now' if change.has_changed else 'already'} has the policy {KMIP_POLICY_NAME}"],
        remarks=remarks,
    )


def revoke_certificates(data: Path, name: str, fingerprint: str | None) -> Result:
    """Revoke one certificate of a client, or all of them. The user and its objects stay."""
    digest = None if fingerprint is None else _parse_fingerprint(fingerprint)
    change = IdentityChange(data, "kmip-revoke")
    with change.lock() as credentials:
        stored = credentials.current
        user = principals.find_identity(stored.identities, _resolve_client(stored.identities, name))
        revoked = [entry.fingerprint.hex() for entry in user.certificates if digest in (None, entry.fingerprint)]
        if revoked:
            change.save(
                credentials, identities=client_certificates.remove_certificates(stored.identities, user.arn, digest)
            )
    wanted = digest.hex() if digest else None
    for other in () if revoked else stored.identities:
        if wanted and any(entry.fingerprint == digest for entry in other.certificates):
            revoking = format_command("kmip", "revoke", other.arn, "--fingerprint", wanted)
            raise NotFoundError(f"nothing was revoked, because {other.arn} has that certificate", f"run: {revoking}")
    if not revoked and not evidence.has_had_item(data, stored, user, "certificates", wanted):
        which = f"certificate with the fingerprint {wanted}" if wanted else "certificate"
        raise evidence.build_unknown_error(f"{user.arn} has no {which}", "kmip", "list-clients")
    ended = Remark(f"{user.name[2]} cannot connect any more; its objects stay, and add-client restores its access")
    return Result(
        report={"revoked": revoked},
        changed=bool(revoked),
        lines=[f"revoked {entry}" for entry in revoked]
        or [f"{wanted or f'every certificate of {name}'} is already revoked"],
        remarks=[ended] if len(revoked) == len(user.certificates) else [],
        status=change.status,
    )


def list_clients(data: Path) -> Result:
    """Return every certificate of every client."""
    now, identities = HostClock().now(), read_identity_store(data).identities
    reports = [_build_report(user, certificate, now) for user in identities for certificate in user.certificates]
    rows = []
    for report in reports:
        expires = f"{report.expires} (expired)" if report.is_expired else report.expires
        rows.append([report.client, report.arn.split(":")[4], expires, report.fingerprint])
    return Result(report=reports, lines=[Table(("client", "account", "expires", "fingerprint"), rows)])


def _prepare_certificate(
    name: str, options: CertificateOptions, now: int
) -> tuple[ClientCertificate, bytes, dict[str, bytes]]:
    """Return the certificate to register, its chain in PEM, and the files to write for the client, by name."""
    if options.certificate is not None:
        if options.days is not None:
            raise UsageError("--days cannot change the expiry date of an existing certificate", "omit --days")
        if options.uses_rsa:
            raise UsageError("--rsa cannot change the key of an existing certificate", "omit --rsa")
        content = normalize_key(files.read_document(options.certificate), "CERTIFICATE")
        try:
            existing = ClientCertificate(*read_client_certificate(content))
            return existing, extract_certificates(content), {}
        except FormatError as error:
            raise ForbiddenError(
                f"{options.certificate}: {error}", "specify the client's TLS certificate with --certificate"
            ) from None
    if options.output is None:
        raise UsageError(
            "the client needs a certificate", "use --output to create one, or --certificate to register an existing one"
        )
    subject = name.rpartition("/")[2]
    if not (subject.isascii() and 0 < len(subject) <= _MAX_COMMON_NAME_CHARACTERS):
        raise UsageError(f"{name!r} is not a valid name for a client", "use up to 64 letters, digits and hyphens")
    days = options.days or DEFAULT_VALIDITY_DAYS
    pem, key = create_client_certificate(subject, now, days, uses_rsa=options.uses_rsa)
    return ClientCertificate(*read_client_certificate(pem)), pem, {KEY_FILE: key, CERTIFICATE_FILE: pem}


def _encode_pem(certificate: ClientCertificate) -> bytes:
    return ssl.DER_cert_to_PEM_cert(certificate.der).encode()


def _resolve_client(identities: Identities, name: str) -> str:
    """Return the ARN for ``NAME``, ``user/PATH/NAME`` or an ARN. A bare name finds its user under any path."""
    if name == "root" or "/" in name or name.startswith("arn:"):
        return principals.expand_to_arn(identities, name)
    wanted = (identities[0].account, "user", name)
    known = [identity.arn for identity in identities if identity.name == wanted]
    return known[0] if known else principals.expand_to_arn(identities, f"user/{name}")


def _prepare_user(credentials: CredentialStore, arn: str, now: int) -> Identities:
    """Return all identities, after creating or updating the user ``arn`` so that the user may use KMIP.

    An existing user keeps its other settings.
    """
    identities, prefix = credentials.identities, principals.get_unique_id_prefix(arn)
    known = [identity for identity in identities if identity.arn == arn]
    user = known[0] if known else Identity(arn, credentials.generate_id(prefix), created=now)
    client_certificates.require_identity_is_iam_user(user)
    if user.certificates:
        raise ForbiddenError(
            f"{arn} is already a KMIP client", f"to add another certificate, run {format_command('kmip', 'renew')}"
        )
    # An existing policy of that name stays, because an operator may have narrowed it.
    return _put_policies(identities, user, {KMIP_POLICY_NAME: IDENTITY_POLICY_FOR_KMIP_CLIENTS} | user.inline_policies)


def _put_policies(identities: Identities, user: Identity, policies: Mapping[str, str]) -> Identities:
    return principals.put_identity(
        identities, replace(user, policies=tuple(policies.values()), policy_names=tuple(policies))
    )


def _reject_server_certificate(authority: bytes, added: ClientCertificate) -> None:
    if _encode_pem(added) in authority:
        raise ForbiddenError("this certificate belongs to the KMIP service", "specify the client's own certificate")


def _reject_conflicting_certificate(identities: Identities, added: ClientCertificate) -> None:
    """Raise ForbiddenError if the new certificate and a registered one have names that TLS would confuse.

    That is the case if the subject of one is the issuer of the other. One of the two clients could then not connect.
    """
    for user in identities:
        for known in user.certificates:
            if could_be_mistaken_for_issuer(added.der, known.der):
                raise ForbiddenError(
                    f"this certificate conflicts with certificate {known.fingerprint.hex()} of {user.arn}: "
                    "the subject of one is the issuer of the other, so TLS could not verify both",
                    "use a certificate with another subject or issuer, or revoke the existing certificate",
                )


@contextmanager
def _write_files(directory: Path | None, contents: Mapping[str, bytes]) -> Iterator[dict[str, Path]]:
    """Write the client's key and certificate files, and delete them again if the ``with`` block fails."""
    written: dict[str, Path] = {}
    new_directories = (
        [path for path in (directory, *directory.parents) if not presence.exists(path)] if directory else []
    )
    try:
        if directory is not None:
            directory.mkdir(mode=0o700, parents=True, exist_ok=True)
            for created in new_directories:
                sync_with_parent(created)
            for name, content in contents.items():
                (files.write_secret if name == KEY_FILE else files.write_output)(directory / name, content)
                written[name] = directory / name
        yield written
        if note := written.pop(_UNREGISTERED_FILE, None):
            note.unlink()
        if KEY_FILE in written:
            hide_from_git(written[KEY_FILE].parent, KEY_FILE)
    except BaseException:
        for remove in (*[path.unlink for path in written.values()], *[path.rmdir for path in new_directories]):
            with suppress(OSError):
                remove()
        raise


def _clear_unregistered_files(directory: Path, identities: Identities) -> bool:
    """Delete the files of a killed command; return whether the directory now has no client's key or certificate."""
    note = directory / _UNREGISTERED_FILE
    paths = [directory / name for name in (KEY_FILE, CERTIFICATE_FILE, BUNDLE_FILE)]
    if presence.is_file(note):
        registered = {entry.fingerprint.hex().encode() for user in identities for entry in user.certificates}
        for path in [note] if files.read_document(note) in registered else [*paths, note]:
            path.unlink(missing_ok=True)
    return not any(map(presence.exists, paths))


def _parse_fingerprint(text: str) -> bytes:
    digits = text.replace(":", "").lower()  # OpenSSL prints capitals and colons
    if _FINGERPRINT_PATTERN.fullmatch(digits) is None:
        raise UsageError(
            f"{text!r} is not a SHA-256 fingerprint", f"copy it from {format_command('kmip', 'list-clients')}"
        )
    return bytes.fromhex(digits)


def _build_report(user: Identity, certificate: ClientCertificate, now: int) -> CertificateReport:
    expires = certificate.expires
    return CertificateReport(
        user.name[2], user.arn, certificate.fingerprint.hex(), format_iso_time(expires), is_expired=expires <= now
    )


def _describe_client(
    user: Identity, certificate: ClientCertificate, server: ServerDescription, paths: Mapping[str, Path]
) -> Result:
    fields = msgspec.structs.asdict(_build_report(user, certificate, HostClock().now()))
    report = RegistrationReport(**fields, files=[*map(str, paths.values())], host=server.host, port=server.port)
    settings = Fields(
        {
            "server": [report.host or ""],
            "port": [str(report.port or "")],
            "protocol": ["KMIP 1.0 to 1.4 over TLS, without a user name or password"],
            "client certificate": [str(paths.get(CERTIFICATE_FILE, ""))],
            "client key": [str(paths.get(KEY_FILE, ""))],
            "server CA": [str(paths.get(CA_CERTIFICATE_FILE, ""))],
            "CA of both": [str(paths.get(BUNDLE_FILE, ""))],
            "principal": [report.arn],
            "fingerprint": [report.fingerprint],
            "expires": [report.expires],
        }
    )
    return Result(report=report, changed=True, lines=[settings])


def _explain_missing_certificates(data: Path, server: ServerDescription, chain: bytes) -> Iterator[Remark]:
    if not has_root_in_chain(chain):
        yield Remark(f"if the client needs {BUNDLE_FILE}, append the certificates of the CA that issued its own")
    if has_rsa_key(chain) and not has_rsa_key(server.certificate) and not read_rsa_certificate(data):
        step = f"have it trust the output of {format_command('kmip', 'add-rsa-certificate')}"
        if get_layout().name is LayoutName.KUBERNETES:
            step = "see docs/how-to/kmip.md#on-kubernetes"
        yield Remark(f"if the client cannot use ECDSA, {step}")


def _check_earlier_holder(data: Path, name: str) -> list[str]:
    """Return what a new client shares with the user of its name; raises ForbiddenError for a removed client's name.

    Objects belong to a name, so a namesake would get them.
    """
    identities = read_identity_store(data).identities
    arn = _resolve_client(identities, name)
    principals.get_unique_id_prefix(arn)  # refuses a malformed ARN
    user = next((identity for identity in identities if identity.arn == arn), None)
    shared = [f"its objects with the holder of the access key {key.id}" for key in (user.keys if user else ())]
    count: int | None = None
    with suppress(OSError, OperatorError, RepositoryError):  # in a container, this service may not read the keys
        count = run_on_database(
            locate_repository(data), partial(kmip_index.count_objects, client=arn, with_destroyed=False)
        )
    if count == 0:
        return shared
    objects = f"the objects of the name {get_owner_name(arn)} ({count or 'if it has any'})"
    if user is None or KMIP_POLICY_NAME not in user.policy_names:
        _refuse_namesake(data, Identity(arn, "") if user is None else user, objects, has_objects=bool(count))
    return [objects, *shared] if user else []


def _refuse_namesake(data: Path, user: Identity, objects: str, *, has_objects: bool) -> None:
    """Raise ForbiddenError if a user, which has no unique ID if it is new, would get the objects of a removed one."""
    owner = user.account, "user", get_owner_name(user.arn)
    removed = [
        entry
        for entry in evidence.read_removals(data)
        if (entry.account, entry.kind, get_owner_name(entry.arn)) == owner
    ]
    if removed and all(entry.unique_id != user.unique_id for entry in removed):
        way_back = format_command("principal", "reinstate", user.arn, "--unique-id", removed[-1].unique_id)
        if user.unique_id:
            way_back = f"{format_command('principal', 'remove', user.arn)} && {way_back}"
    elif has_objects and not user.unique_id:  # another host has recorded the removal
        way_back = format_command("principal", "put", user.arn)
    else:
        return
    raise ForbiddenError(
        f"nothing was changed, because the client would get {objects}, which belong to a removed user",
        f"choose another name. If it is the same client, first run: {way_back}",
    )


def _list_next_steps(user: Identity, added: ClientCertificate, server: ServerDescription) -> Iterator[Remark]:
    if server.port is None:
        yield Remark("this host has no KMIP service yet: see docs/how-to/kmip.md")
    elif not server.certificate:
        yield Remark(f"the KMIP service's certificate cannot be read here, so there is no {CA_CERTIFICATE_FILE}")
    if any(certificate != added for certificate in user.certificates):
        yield Remark(
            "the client's other certificates stay valid; once it uses the new one: "
            f"{format_command('kmip', 'revoke', user.name[2], '--fingerprint', 'OLD')}"
        )
