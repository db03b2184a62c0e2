"""Runs the survey where the secrets are, and lists the exposed ones."""

import shlex
from collections.abc import Iterator, Sequence
from itertools import groupby
from pathlib import Path
from tempfile import NamedTemporaryFile
from typing import Final, NamedTuple

import msgspec

from keystead import errors
from keystead.admin.backup.pods.keys import SECRET_FILE, SECRET_NAME, WriterSecret
from keystead.admin.cluster.kubectl import Cluster, get_selected_cluster
from keystead.admin.cluster.remote_command import run_in_pod
from keystead.admin.provision.key_replacement.command import Incident
from keystead.admin.status.exposure.advice import OPERATOR_KEY, advise
from keystead.admin.status.exposure.facts import MAX_JOB_INTERVAL_DAYS, Survey
from keystead.backup.state.state_files import decode_state_file
from keystead.core.exposure import Kind, Secret, find_exposure
from keystead.host import service_names
from keystead.host.advice import format_command, format_repetition
from keystead.host.arguments import parse_past_time
from keystead.host.exit_status import ExitStatus
from keystead.output.coverage import Coverage
from keystead.output.formatting import format_time
from keystead.output.result import Result

_PAGE: Final = "docs/how-to/incidents.md"
_MAX_PRINTED_SECRETS: Final = 20
_HEADINGS: Final = {
    Kind.RECOVERY_KEY: "recovery keys (step 3)",
    Kind.OPERATOR_KEY: "operators' keys (step 4)",
    **dict.fromkeys((Kind.MODULE, Kind.SERVICE_KEY), "modules and services' keys (step 5)"),
    Kind.DOMAIN_KEY: "domain keys (step 6)",
    Kind.TLS_KEY: "TLS keys (step 7)",
    Kind.IDENTITY_STORE: "the identity store (step 8)",
    Kind.ACCESS_KEY: "access keys (step 8)",
    Kind.KMS_KEYS: "KMS keys (step 9)",
    Kind.UNROTATABLE_KEYS: "KMS keys to replace by hand (step 9)",
}
_PERMANENT: Final = "the key versions of that time, which decrypt all that was encrypted under them"
_UNSEEN: Final = (
    "the credentials of databases, backup targets, archives, object stores, HSMs, key stores and identity providers",
    "the keys with which hosts write backups and extra copies, which step 3 replaces",
    f"the recovery keys of extra copies that have not been written for {MAX_JOB_INTERVAL_DAYS} days",
    "the files of other hosts, and regions that run elsewhere: repeat this command there",
    "the keys of the archiver and of the key store service, and KMIP's RSA and client certificates",
    "the trust files that clients have, and whether a certificate of your own has a new key",
    "what the intruder changed, such as users, grants, policies, operators and the dates in the database",
)


class Step(msgspec.Struct, frozen=True):
    """An exposed secret, and how to replace it."""

    secret: Secret
    next_step: str
    commands: Sequence[str]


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


class Question(NamedTuple):
    """The options that describe an incident."""

    time_text: str
    not_exposed: Sequence[str]
    backup_keys: Path | None

    def list_options(self) -> list[object]:
        """Return the options as the words of a command."""
        names = [word for name in self.not_exposed for word in ("--not-exposed", name)]
        return [
            "--exposed-at",
            self.time_text,
            *names,
            *(("--backup-keys", self.backup_keys) if self.backup_keys else ()),
        ]


def check_exposure(data: Path, question: Question, *, as_json: bool) -> Result:
    """Return what is left to replace; raises OperatorError. For a cluster, a pod prints it, and this exits."""
    if (cluster := get_selected_cluster()) is not None:
        parse_past_time(question.time_text)
        options = [f"--exposed-at={question.time_text}", *(f"--not-exposed={name}" for name in question.not_exposed)]
        raise SystemExit(_run_on_cluster(cluster, [*options, "--json"] if as_json else options, question.backup_keys))
    return build_result(_build_report(Survey(data, question.list_options()), question))


def describe_incident(data: Path, question: Question) -> Incident:
    """Return what ``host replace-keys`` must know; raises UsageError."""
    status = format_command("status", *question.list_options())

    def list_exposed_ids() -> set[bytes]:
        survey = Survey(data, question.list_options())
        steps = _build_report(survey, question).exposed
        if survey.is_joined:
            raise errors.ForbiddenError(
                "this host has a link to other hosts, so it can only be replaced as a whole",
                f"follow the commands that this lists: {status}",
            )
        # An exposed recovery key would open the backup of the new keys, and an exposed operator could undo it all.
        for secret in (step.secret for step in steps if step.secret.kind in {Kind.RECOVERY_KEY, Kind.OPERATOR_KEY}):
            raise errors.ForbiddenError(
                f"nothing was changed, because exposed {_HEADINGS[secret.kind]} come first, such as {secret.name}",
                f"follow the commands that this lists: {status}",
                details=(f"if the intruder never had it: {format_repetition('--not-exposed', secret.name)}",),
            )
        return {bytes.fromhex(step.secret.id) for step in steps if step.secret.id in survey.replaceable_ids}

    return Incident(parse_past_time(question.time_text), list_exposed_ids, status)


def _build_report(survey: Survey, question: Question) -> ExposureReport:
    time = parse_past_time(question.time_text)
    try:
        facts = survey.collect_facts(question.not_exposed, question.backup_keys)
    except PermissionError as error:
        raise errors.ForbiddenError(
            f"cannot read {error.filename}", "run this as root, or as the data's owner"
        ) from None
    except errors.RepositoryError as error:
        raise errors.UnreachableError(f"cannot read the database: {error}", f"see {format_command('status')}") from None
    exposure = find_exposure(facts, time)
    # Rounded up, because a key from the same second may be older than the domain key.
    since = None if exposure.rotate_since is None else format_time(exposure.rotate_since + 999)
    return ExposureReport(
        exposed_at=format_time(time),
        domain_versions={region.name: region.find_version_at(time) for region in facts.regions},
        not_exposed=question.not_exposed,
        exposed=[Step(secret, *advise(secret, survey, since)) for secret in exposure.secrets],
        rotate_since=since,
        coverage=Coverage("exposed secrets", list(survey.directories), survey.unread),
    )


def _run_on_cluster(cluster: Cluster, options: list[str], backup_keys: Path | None) -> int:
    """Run in the pod that has the identity store. It gets the recipients without the keys that authenticate backups."""
    if backup_keys is not None:
        raise errors.UsageError("--backup-keys is not for a cluster", "name the new recovery key with --not-exposed")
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


def build_result(report: ExposureReport) -> Result:
    """Return the text and the exit status that follow from a report."""
    count = sum(step.secret.count for step in report.exposed if step.secret.is_replaceable)
    versions = ", ".join(f"version {version} in {region}" for region, version in report.domain_versions.items())
    fixed = sum(step.secret.count for step in report.exposed) - count
    others = [f"still exposed, because no command replaces them: {fixed}"] if fixed else []
    lines = [
        *others,
        f"{'other ' if fixed else ''}exposed secrets left to replace: {count or 'none found'}",
        f"assuming that the intruder had everything until {report.exposed_at} (the domain's {versions})",
    ]
    if report.not_exposed:
        lines.append(f"except, as you say: {', '.join(report.not_exposed)}")
    if count:
        lines.append(f"work from the top, and repeat this command after each step; the steps are those of {_PAGE}")
    if any(step.secret.kind is Kind.DOMAIN_KEY for step in report.exposed):
        lines.append(f"{OPERATOR_KEY} is the file with an operator's private key; repeat its option for a whole quorum")
        lines += ["", *_describe_first_steps()]
    for heading, steps in groupby(report.exposed, lambda step: _HEADINGS[step.secret.kind]):
        lines += ["", heading, *_describe_steps(list(steps), has_regions=len(report.domain_versions) > 1)]
    lines += ["", "cannot be replaced", f"  {report.permanent}", "", "not checked"]
    lines += [f"  {what}" for what in report.unseen]
    status = ExitStatus.WAITING if count else report.coverage.status
    return Result(report=report, lines=lines, remarks=report.coverage.list_remarks(), status=status)


def _describe_first_steps() -> list[str]:
    return [
        "before all else, and not checked (steps 1 to 3)",
        "  end the intruder's access to the hosts, and change the credentials of databases, targets, archives and HSMs",
        "  remove the user of a person who leaves, and revoke the access keys now, with the commands under step 8",
        "  an application that cannot wait needs an interim access key, which step 8 then lists again",
        "  copy the backup target, because step 6 permanently destroys deleted keys",
        "  undo what the intruder has changed since START, when they may first have got in",
        f"      {format_command('audit', 'show', '--since', 'START')}",
        "  do step 3 even if it is not listed, because it also replaces the keys with which this host writes backups",
    ]


def _describe_steps(steps: list[Step], *, has_regions: bool) -> Iterator[str]:
    groups: dict[str, list[Step]] = {}
    for step in steps[:_MAX_PRINTED_SECRETS]:
        groups.setdefault(step.next_step, []).append(step)
    for next_step, group in groups.items():
        for secret in (step.secret for step in group):
            region = f" in {secret.region}" if has_regions and secret.region else ""
            reason = ": newer, but an exposed secret could read or create it" if secret.is_newer else ""
            yield f"  {secret.name}{region}{reason}"
        yield f"    next: {next_step}"
        # The same commands may replace several secrets, such as all modules of a host.
        blocks = list(dict.fromkeys(tuple(step.commands) for step in group))
        if group[0].secret.kind in {Kind.TLS_KEY, Kind.ACCESS_KEY}:
            blocks = [_join_commands([command for block in blocks for command in block])]
        for commands in blocks:
            # Pasted as a block, they must stop at a failure: a removal relies on the addition before it.
            # Nothing relies on a removal, which exits with 6 while another region lists the key.
            yield from (
                f"      {command}{'' if ' remove-operator ' in command else ' &&'}" for command in commands[:-1]
            )
            yield from (f"      {command}" for command in commands[-1:])
    if len(steps) > _MAX_PRINTED_SECRETS:
        yield f"  and {len(steps) - _MAX_PRINTED_SECRETS} more, which --json lists"


def _join_commands(commands: Sequence[str]) -> tuple[str, ...]:
    """Join the commands of each program, which differ only in the file or ID that they take. Files go first."""
    lines = sorted(map(shlex.split, commands), key=lambda words: words[0] != "rm")
    return tuple(
        shlex.join(word for column in zip(*alike, strict=True) for word in dict.fromkeys(column))
        for _, alike in groupby(lines, lambda words: words[0])
    )
