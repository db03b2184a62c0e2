"""``keystead host trust``: runs a step of ``host_trust`` on this host, or on all hosts over SSH.

Only public certificates travel between hosts, and only through the operator. Neither the database nor a link service
may carry them, because anyone who adds to the trust file can pose as the installation.
"""

import shlex
import sys
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Final, Literal

import msgspec

from keystead.admin.provision import existing_host
from keystead.admin.provision.admission.ssh import Ssh
from keystead.admin.provision.changes import host_trust
from keystead.admin.provision.setup.certificate_checks import check_tls_options
from keystead.admin.provision.setup.install_files import prepend_root_directory
from keystead.backup.state.continuous_files import request_full_backup
from keystead.client.streams import describe_source, read_file
from keystead.core.key_text import normalize_key
from keystead.core.text import MAX_FILE_BYTES
from keystead.errors import ForbiddenError, OperatorError, UsageError
from keystead.host import certificate_store
from keystead.host.advice import format_command
from keystead.host.certificate_store import Trust
from keystead.host.config import production
from keystead.host.config.other_hosts import read_other_hosts
from keystead.host.questions import require_yes
from keystead.host.service_names import FRONT_END_SERVICE
from keystead.host.system import HostClock, HostDisk
from keystead.output.result import Remark, Result
from keystead.primitives.certificates import describe_invalid_period
from keystead.primitives.server_certificates import merge_certificates

Step = Literal["share", "renew", "switch", "retire"]
_NEXT_STEP: Final = {"renew": "switch", "switch": "retire"}
_DISTRIBUTION: Final = f"give {production.TRUST_FILE} to clients, and {production.KMIP_TRUST_FILE.name} to KMIP clients"
_RESULTS: Final = {
    "share": ("the trust file is written", _DISTRIBUTION),
    "renew": (
        "the trust file now covers the current certificates and the next ones",
        _DISTRIBUTION,
        "it replaces the file that a profile's ca_bundle names; a client with the old file fails from the next step on",
    ),
    "switch": ("the newest certificates are installed, and running services load them by themselves",),
    "retire": ("the old certificates are retired, but a client accepts them until it has the new file", _DISTRIBUTION),
}


class TrustReport(msgspec.Struct, frozen=True):
    """The JSON output: the state of a host after the step."""

    domain: str
    other_hosts: tuple[str, ...]
    certificates: str
    """The content of the trust file."""
    kmip_certificates: str
    is_switch_pending: bool
    changed: bool = False


class Targets(msgspec.Struct, frozen=True):
    """The hosts that a command acts on."""

    root: Path
    destinations: Sequence[str]
    """If empty, only the host under ``root``."""
    ssh: Ssh

    @classmethod
    def from_options(cls, root: Path, hosts: Sequence[str] | None, ssh: str, remote_command: str) -> Targets:
        """Parse the options that all steps share; raises UsageError."""
        if hosts and root != Path("/"):
            raise UsageError("--root does not apply to other hosts", "give either --root or SSH destinations")
        return cls(root, hosts or (), Ssh.from_options(ssh, remote_command))


def run_step(step: Step, targets: Targets, names: Sequence[str] = (), *, confirmed: bool = True) -> Result:
    """Run a step, and say what follows it; raises OperatorError."""
    check_tls_options(None, None, names, targets.root)
    if not confirmed and (targets.destinations or _describe_host(targets.root).is_switch_pending):
        question = "Clients without the new trust file will fail. Do all have it?"
        require_yes(question, yes=False, otherwise=f"otherwise, first {_DISTRIBUTION}")
    report = _run_everywhere(step, targets, names) if targets.destinations else _run_here(step, targets.root, names)
    advice = []
    if report.other_hosts and not targets.destinations:
        advice += [
            f"warning: this did not include {', '.join(report.other_hosts)}, so the trust file may not cover them",
            f"  name all hosts in: {format_command('host', 'trust', step, 'HOST...')}",
        ]
    if step in _NEXT_STEP:
        advice.append(f"then: {format_command('host', 'trust', _NEXT_STEP[step], *_list_arguments(targets))}")
    return _build_result(step, report, advice)


def _build_result(step: Step, report: TrustReport, advice: Sequence[str] = ()) -> Result:
    """The advice is not among the remarks, which an operator would also see from each host that SSH has asked."""
    verdict, *details = _RESULTS[step]
    lines = [verdict if report.changed else f"nothing was changed: {verdict}", *(f"  {line}" for line in details)]
    return Result(report=report, changed=report.changed, lines=[*lines, *advice])


def add_certificates(root: Path, source: str, *, is_for_kmip: bool) -> Result:
    """Add the certificates of a file to this host's trust files; raises OperatorError."""
    content = sys.stdin.buffer.read(MAX_FILE_BYTES + 1) if source == "-" else read_file(Path(source))
    if len(content) > MAX_FILE_BYTES:
        raise ForbiddenError(f"the input is larger than {MAX_FILE_BYTES >> 20} MiB", "add fewer certificates at a time")
    added = merge_certificates(normalize_key(content, "CERTIFICATE"))
    if not added:
        raise ForbiddenError(f"{describe_source(source)} has no certificate", "name a file in PEM or DER format")
    problem = describe_invalid_period(added, HostClock().now())  # no error: it may be one of many in a trust file
    warnings = [Remark(f"warning: a certificate in {describe_source(source)} {problem}")] if problem else []
    trust = Trust(added, added if is_for_kmip else b"")
    report = _change_host(
        root, lambda: certificate_store.write_trust(root, certificate_store.read_trust(root).merge(trust))
    )
    return msgspec.structs.replace(_build_result("share", report), remarks=warnings)


def _run_here(step: Step, root: Path, names: Sequence[str]) -> TrustReport:
    existing_host.find_state_directory(root)
    if not certificate_store.read_trust(root).everything:
        raise ForbiddenError(
            "this host has no trust file, because it uses no TLS or only your own authority", "see docs/how-to/tls.md"
        )
    actions = {
        "share": lambda: certificate_store.publish_trust(root),
        "renew": lambda: host_trust.renew_certificates(root, names),
        "switch": lambda: host_trust.switch_certificates(root),
        "retire": lambda: host_trust.retire_certificates(root),
    }
    return _change_host(root, actions[step])


def _run_everywhere(step: Step, targets: Targets, names: Sequence[str]) -> TrustReport:
    """Run the step on each host, and then give each host the trust of all."""
    reports = _ask_hosts(targets, "share")
    _check_hosts(step, reports)
    if step != "share":
        reports = _ask_hosts(targets, step, *(f"--tls-name={name}" for name in names))
    everything = "".join(report.certificates for report in reports)
    if kmip := "".join(report.kmip_certificates for report in reports):
        reports += _ask_hosts(targets, "add", "--kmip", "-", stdin=kmip)
    reports += _ask_hosts(targets, "add", "-", stdin=everything)
    return msgspec.structs.replace(
        reports[-len(targets.destinations)], changed=any(report.changed for report in reports)
    )


def _check_hosts(step: Step, reports: Sequence[TrustReport]) -> None:
    if len({report.domain for report in reports}) > 1:
        raise ForbiddenError("these hosts belong to different installations", "name only the hosts of one")
    # No host lists itself, so a host that all of them list was left out.
    if missing := set.intersection(*(set(report.other_hosts) for report in reports)):
        raise ForbiddenError(
            f"the trust file would not cover {', '.join(sorted(missing))}", "name all hosts, or remove lost ones first"
        )
    if step == "retire" and any(report.is_switch_pending for report in reports):
        raise ForbiddenError(
            "a host still presents the old certificates", "first run this with switch instead of retire"
        )
    if step == "switch" and len({Trust(report.certificates.encode()).fingerprint for report in reports}) > 1:
        raise ForbiddenError(
            "the hosts have different trust files, so clients cannot have a complete one",
            "first run this with renew instead of switch, and give clients the file",
        )


def _ask_hosts(targets: Targets, *words: str, stdin: str = "") -> list[TrustReport]:
    if words[0] == "switch":
        words = (*words, "--yes")  # the operator has answered here
    reports = []
    for destination in targets.destinations:
        output = targets.ssh.run(destination, "host", "trust", *words, "--json", stdin=stdin.encode())
        start = max(output.rfind(b'{\n  "'), 0)  # of the outermost object, after whatever a login script printed
        try:
            reports.append(msgspec.json.decode(output[start:], type=TrustReport))
        except msgspec.DecodeError as error:
            raise OperatorError(
                f"cannot read the response of {destination}: {error}", "check --ssh and --remote-command"
            ) from None
    return reports


def _list_arguments(targets: Targets) -> list[str]:
    arguments = list(targets.destinations)
    if targets.ssh.program != ("ssh",):
        arguments += ["--ssh", shlex.join(targets.ssh.program)]
    if targets.ssh.remote_command != "keystead":
        arguments += ["--remote-command", targets.ssh.remote_command]
    return arguments


def _describe_host(root: Path) -> TrustReport:
    certificates = certificate_store.read_certificates(root)
    others = read_other_hosts(
        prepend_root_directory(root, production.HOSTS_FILE), prepend_root_directory(root, production.DOMAIN_DIRECTORY)
    )
    return TrustReport(
        domain=certificate_store.read_servers(root)[FRONT_END_SERVICE].regions[0].domain,
        other_hosts=() if others is None else tuple(host.name for host in others.hosts),
        certificates=certificates.trust.everything.decode(),
        kmip_certificates=certificates.trust.kmip.decode(),
        is_switch_pending=bool(certificates.upcoming),
    )


def _read_state(root: Path) -> object:
    published = HostDisk(prepend_root_directory(root, production.CONFIGURATION_DIRECTORY))
    files = [published.read(file.name) for file in (production.TRUST_FILE, production.KMIP_TRUST_FILE)]
    return certificate_store.read_certificates(root), files


def _change_host(root: Path, change: Callable[[], None]) -> TrustReport:
    """Lock the host, and have a change backed up, so that a restore does not bring back the old certificates."""
    with existing_host.lock(root) as state:
        before = _read_state(root)
        change()
        if has_changed := _read_state(root) != before:
            request_full_backup(state)
        return msgspec.structs.replace(_describe_host(root), changed=has_changed)
