"""Runs the survey where the secrets are, and gives each exposed one its next step."""

from collections.abc import Iterator, Sequence
from itertools import groupby
from pathlib import Path
from tempfile import NamedTemporaryFile
from typing import Final

import msgspec

from keystead import errors
from keystead.admin.backup.pods.keys import SECRET_FILE, SECRET_NAME, WriterSecret
from keystead.admin.cluster.kubectl import Cluster, get_selected_cluster
from keystead.admin.cluster.remote_command import run_in_pod
from keystead.admin.status.exposure.facts import Survey
from keystead.backup.state.state_files import decode_state_file
from keystead.core.exposure import Kind, Secret, find_exposure
from keystead.host import service_names
from keystead.host.advice import format_command, format_remote_command, get_layout
from keystead.host.arguments import parse_past_time
from keystead.host.exit_status import ExitStatus
from keystead.host.layout import LayoutName
from keystead.output.coverage import Coverage
from keystead.output.formatting import format_time
from keystead.output.result import Result

_PAGE: Final = "docs/how-to/incidents.md"
_MAX_PRINTED_SECRETS: Final = 20
_HEADINGS: Final = {
    Kind.RECOVERY_KEY: "recovery keys (step 3)",
    Kind.OPERATOR_KEY: "operators' keys (step 4)",
    Kind.MODULE: "modules (step 5)",
    Kind.SERVICE_KEY: "services' keys (step 5)",
    Kind.DOMAIN_KEY: "domain keys (step 6)",
    Kind.TLS_KEY: "TLS keys (step 7)",
    Kind.IDENTITY_STORE: "the identity store (step 8)",
    Kind.ACCESS_KEY: "access keys (step 8)",
    Kind.KMS_KEYS: "KMS keys (step 9)",
    Kind.UNROTATABLE_KEYS: "KMS keys that cannot be rotated here (step 9)",
}
_PERMANENT: Final = "the key versions of that time, which decrypt all that was encrypted under them"
_UNSEEN: Final = (
    "the credentials of databases, backup targets, archives, object stores, HSMs, key stores and identity providers",
    "the files of other hosts, and regions that run elsewhere: repeat this command there",
    "the keys of the archiver and of the key store service, and KMIP's RSA and client certificates",
    "the trust files that clients have, and whether a certificate of your own has a new key",
    "what the intruder changed, such as users, grants, policies, operators and the dates in the database",
)


class Step(msgspec.Struct, frozen=True):
    """An exposed secret, and how to replace it."""

    secret: Secret
    next_step: str


class ExposureReport(msgspec.Struct, frozen=True, kw_only=True):
    """The output of ``keystead status --exposed-at --json``."""

    exposed_at: str
    domain_versions: dict[str, int]
    """The last version that each region may have had at that time."""
    not_exposed: Sequence[str]
    exposed: Sequence[Step]
    rotate_since: str | None
    permanent: str = _PERMANENT
    unseen: Sequence[str] = _UNSEEN
    coverage: Coverage


def check_exposure(
    data: Path, time_text: str, not_exposed: Sequence[str], backup_keys: Path | None, *, as_json: bool
) -> Result:
    """Return what is left to replace; raises OperatorError. For a cluster, a pod prints it, and this exits."""
    time = parse_past_time(time_text)
    if (cluster := get_selected_cluster()) is not None:
        options = [f"--exposed-at={time_text}", *(f"--not-exposed={name}" for name in not_exposed)]
        raise SystemExit(_run_on_cluster(cluster, [*options, "--json"] if as_json else options, backup_keys))
    survey = Survey(data)
    try:
        facts = survey.collect_facts(not_exposed, backup_keys)
    except PermissionError as error:
        raise errors.ForbiddenError(
            f"cannot read {error.filename}", "run this as root, or as the data's owner"
        ) from None
    except errors.RepositoryError as error:
        raise errors.UnreachableError(f"cannot read the database: {error}", f"see {format_command('status')}") from None
    exposure = find_exposure(facts, time)
    # Rounded up, because a key from the same second may be older than the domain key.
    since = None if exposure.rotate_since is None else format_time(exposure.rotate_since + 999)
    report = ExposureReport(
        exposed_at=format_time(time),
        domain_versions={region.name: region.find_version_at(time) for region in facts.regions},
        not_exposed=not_exposed,
        exposed=[Step(secret, _advise(secret, survey, since)) for secret in exposure.secrets],
        rotate_since=since,
        coverage=Coverage("exposed secrets", list(survey.directories), survey.unread),
    )
    return build_result(report)


def _run_on_cluster(cluster: Cluster, options: list[str], backup_keys: Path | None) -> int:
    """Run in the pod that has the identity store. It gets the recipients without the keys that authenticate backups."""
    if backup_keys is not None:
        raise errors.UsageError("--backup-keys is not for a cluster", "name the job's new key with --not-exposed")
    files = cluster.read_object("secret", SECRET_NAME)
    try:
        writer = decode_state_file(SECRET_NAME, files.get(SECRET_FILE, b""), WriterSecret) if files else WriterSecret()
    except errors.FormatError:
        raise errors.OperatorError(f"the Secret {SECRET_NAME} is damaged", f"see {format_command('status')}") from None
    with NamedTemporaryFile() as recipients:
        recipients.write(msgspec.json.encode(writer.public_keys))
        recipients.flush()
        arguments = ["status", *options, "--backup-keys", recipients.name]
        return run_in_pod(cluster, service_names.AUTHENTICATION_SERVICE, arguments, [recipients.name], "")


def _advise(secret: Secret, survey: Survey, since: str | None) -> str:
    data = survey.directories.get(secret.region) if len(survey.directories) > 1 else None
    if secret.id in survey.recovery_members:
        removal = format_command("domain", "request", "remove-module", secret.name, data=data)
        return f"add another recovery member, test it in a drill, and then: {removal}"
    if secret.kind in {Kind.MODULE, Kind.SERVICE_KEY, Kind.OPERATOR_KEY}:
        return _advise_removal(secret, survey.hosts.get(secret.id), data)
    if secret.id in survey.job_recipients:
        options = ("--recovery-key", "new.key", "--new-recovery-key", "--output", "FILE")
        return f"{format_command('backup', 'keygen', *options)}; run the job with FILE, and add --backup-keys FILE here"
    drop = format_command("shred", "finish", "--retired-keys", data=data)
    begin = format_command("rotation", "begin", data=data)
    rotate = format_remote_command("key", "rotate", "--all", "--unless-rotated-since", since or "TIME")
    return {
        Kind.RECOVERY_KEY: format_command("backup", "recipient", "replace", "--recovery-key", "new.key"),
        Kind.DOMAIN_KEY: drop if since else f"once no exposed module is left: {begin}; then {drop}",
        Kind.TLS_KEY: _advise_new_certificate(),
        Kind.IDENTITY_STORE: format_command("principal", "replace-keys", "--end-sessions"),
        Kind.ACCESS_KEY: format_command("principal", "revoke", secret.id),
        Kind.KMS_KEYS: f"in each account: {rotate}" if since else f"after step 6, which gives the TIME: {rotate}",
        Kind.UNROTATABLE_KEYS: f"this names them, and what to do instead: {rotate}",
    }[secret.kind]


def _advise_removal(secret: Secret, host: str | None, data: Path | None) -> str:
    layout = get_layout().name
    if not secret.is_replaceable:
        return "Compose cannot replace it; it works only at the sockets in this host's volumes"
    if host and layout is LayoutName.SYSTEMD:
        removal = format_remote_command("host", "remove", "--via", "USER@HOST", "--key", "FILE", host)
        return f"add a new host, and then: {removal}"
    if secret.kind is not Kind.MODULE:
        removal = format_command("domain", "request", "remove-operator", secret.id, data=data)
        return f"put a new key in its place, and then: {removal}"
    if layout is LayoutName.COMPOSE:
        return f"restore with a new recovery member: {format_command('recovery', 'make', 'medium')}"
    if layout is LayoutName.KUBERNETES:
        return f"replace its volume, and then: {format_command('host', 'admit', '--key', 'FILE')}"
    return f"add another, and then: {format_command('module', 'remove', secret.name, data=data)}"


def _advise_new_certificate() -> str:
    layout = get_layout().name
    if layout is LayoutName.UP:
        return "replace the certificate and its key; to get a generated one, delete its tls.pem and restart"
    if layout is LayoutName.KUBERNETES:
        return "replace the certificate and its key in the service's Secret"
    return f"{format_command('host', 'trust', 'renew')}, and the commands that it names"


def build_result(report: ExposureReport) -> Result:
    """Return the text and the exit status that follow from a report."""
    count = sum(step.secret.count for step in report.exposed if step.secret.is_replaceable)
    versions = ", ".join(f"version {version} in {region}" for region, version in report.domain_versions.items())
    lines = [
        f"exposed secrets left to replace: {count or 'none found'}",
        f"assuming that the intruder had everything until {report.exposed_at} (the domain's {versions})",
    ]
    if report.not_exposed:
        lines.append(f"except, as you say: {', '.join(report.not_exposed)}")
    if count:
        lines.append(f"work from the top, with the steps of {_PAGE}")
    for kind, steps in groupby(report.exposed, lambda step: step.secret.kind):
        lines += ["", _HEADINGS[kind], *_describe_steps(list(steps), has_regions=len(report.domain_versions) > 1)]
    lines += ["", "cannot be replaced", f"  {report.permanent}", "", "not checked"]
    lines += [f"  {what}" for what in report.unseen]
    status = ExitStatus.WAITING if count else report.coverage.status
    return Result(report=report, lines=lines, remarks=report.coverage.list_remarks(), status=status)


def _describe_steps(steps: list[Step], *, has_regions: bool) -> Iterator[str]:
    for next_step, group in groupby(steps[:_MAX_PRINTED_SECRETS], lambda step: step.next_step):
        for secret in (step.secret for step in group):
            region = f" in {secret.region}" if has_regions and secret.region else ""
            reason = ": newer, but an exposed secret could read or create it" if secret.is_newer else ""
            yield f"  {secret.name}{region}{reason}"
        yield f"    next: {next_step}"
    if len(steps) > _MAX_PRINTED_SECRETS:
        yield f"  and {len(steps) - _MAX_PRINTED_SECRETS} more, which --json lists"
