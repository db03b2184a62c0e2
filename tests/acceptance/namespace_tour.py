"""A tour through every command that works with ``--namespace``.

It needs the file ``operator_key``, a key ``payroll``, and three modules, of which it removes the last.
"""

from collections.abc import Callable, Iterable
from subprocess import CompletedProcess
from typing import NamedTuple

from keystead.host.terminal import ExitStatus


class Step(NamedTuple):
    """A command line, and a part of its output. A refusal must be one that depends on the installation."""

    line: str
    output: str = ""
    status: ExitStatus = ExitStatus.DONE


_SIGNED = "domain request --sign-with operator_key"
_UNSIGNED = "domain request --output tour.request"
_MEDIUM = "medium --passphrase-file passphrase"
PREPARATION = (
    "echo six words that dice have chosen > passphrase",
    "ssh-keygen -q -t ed25519 -N '' -f ben",
    "echo {} > empty.json",
)
SHRED = "keystead key create ended && keystead key allow ended shred && keystead key shred ended --yes"
USERS = (
    Step("access grant tour --key payroll"),
    Step("access list", "payroll"),
    Step("access who payroll", "tour"),
    Step("policy explain --principal user/tour --action kms:Decrypt --key payroll"),
    Step("access grant tour --key payroll --output moved.profile", "did not write"),
    Step("access revoke AKIAAAAAAAAAAAAAAAAA", "there is no access key", ExitStatus.NOT_FOUND),
    Step("access issue tour --output second.profile"),
    Step("access retire tour --yes"),
    Step("access grant tour --key pay*"),
    Step("access revoke tour --key pay*", "still has access to payroll", ExitStatus.WAITING),
    Step("access revoke tour --job decrypt"),
    Step("access revoke tour"),
    Step("principal put user/ada"),
    Step("principal update user/ada --tag team=red"),
    Step("principal key user/ada", "AKIA"),
    Step("principal session user/ada", "ASIA"),
    Step("principal end-sessions user/ada"),
    Step("principal revoke AKIAAAAAAAAAAAAAAAAA", "there is no access key", ExitStatus.NOT_FOUND),
    Step("principal show user/ada", "red"),
    Step("principal list", "user/ada"),
    Step("principal check"),
    Step("principal remove user/ada"),
    Step("principal reinstate user/ada"),
    Step("principal replace-keys"),
    Step("principal issuer put tour --url https://issuer.example --audience tour"),
    Step("principal issuer list", "issuer.example"),
    Step("principal issuer remove tour"),
    Step("kmip add-client tour --output first"),
    Step("kmip renew tour --output second"),
    Step("kmip restore-policy tour"),
    Step("kmip list-clients", "tour"),
    Step("kmip revoke tour --all"),
)
REPORTS = (
    Step("status"),
    Step("audit show --key payroll", "CreateKey"),
    Step("audit verify", "keystead-authentication-0: file"),
    Step("usage", "payroll"),
    Step("upgrade status"),
    Step("upgrade finish --yes"),
    Step("upgrade undo", "cannot undo", ExitStatus.REFUSED),
    Step("repository losses"),
    Step("repository recover --yes"),
    Step("repository accept-loss --yes"),
    Step("repository confirm-clock --yes"),
    Step("take-over --yes", "this data is the original"),
    Step("backup now"),
    Step("backup list"),
    Step("backup fetch --recovery-key recovery.key", "nothing to fetch"),
)
DOMAIN = (
    Step("domain show", "module-3"),
    Step("domain status"),
    Step(f"{_UNSIGNED} add-domain-key"),
    Step("operator show tour.request"),
    Step("operator sign tour.request --key operator_key", "changes version"),
    Step("operator gather tour.request tour.request.sig"),
    Step("domain install tour.request.approved", "installed"),
    Step("domain history"),
    Step(f"{_SIGNED} change-parameters --retirement 1s"),
    Step(f"{_SIGNED} --yes add-operator ben ben.pub --permission govern"),
    Step("domain request change-rules --constitutional '1 of (ben)'"),
    Step(f"{_SIGNED} remove-operator ben"),
    Step("domain request set-attributes module-1 place=here"),
    Step("domain request demand-attributes modules place=here", "lacks place=here", ExitStatus.REFUSED),
    Step("domain request share-rotation"),
    Step("domain request recover module-1 module-2"),
    Step("domain request retire-domain-key 00000000", "matches no domain key", ExitStatus.NOT_FOUND),
    Step("domain request reinstate-domain-key 00000000", "matches no domain key", ExitStatus.NOT_FOUND),
    Step("domain request drop-domain-key 00000000", "matches no domain key", ExitStatus.NOT_FOUND),
    Step("domain request add-host empty.json", "is not in the format", ExitStatus.REFUSED),
    Step("domain request remove-host host-b", "there is no host", ExitStatus.NOT_FOUND),
    Step("domain request abandon", "none to abandon"),
    Step("domain request discard-damaged payroll", "are not damaged"),
    Step("domain request undelete-keys payroll"),
    Step(f"{_SIGNED} remove-module module-3", "publish the new statement fingerprint"),
    Step(f"{_SIGNED} record-destruction unix:run/module-3.sock"),
)
ERASURE = (
    Step("rotation status", "keystead --namespace kms rotation begin --key FILE"),
    Step("rotation begin", "name your key with --key", ExitStatus.USAGE),
    Step("shred finish --retired-keys --key operator_key --yes", "SHRED_COMPLETE"),
    Step("shred verify receipts/{shredded}.receipt", "SHRED_COMPLETE"),
    Step("shred verify receipts/{shredded}.receipt --json", "no_material"),
    Step("shred verify receipts/{shredded}.receipt --statement erasure.txt", "is complete"),
    Step("shred verify erasure.txt", "has no key material"),
    Step("shred verify receipts/{shredded}.receipt --statement x --last-copy-gone", "may not be", ExitStatus.REFUSED),
    Step("shred receipt {shredded}", "signed by 2"),
    Step("rotation abort --key operator_key", "rotation status", ExitStatus.REFUSED),
    Step("rotation begin --key operator_key", "renewed    yes"),
    Step("rotation pause --key operator_key"),
    Step("rotation throttle 5 --key operator_key"),
    Step("rotation waive-backup --key operator_key"),
    Step("rotation resume --key operator_key"),
)
RECOVERY = (
    Step(f"recovery make {_MEDIUM}"),
    Step(f"{_SIGNED} --yes add-module recovery file:recovery.identity --offline"),
    Step(f"recovery offer {_MEDIUM}"),
    Step(f"{_SIGNED} renew-holder file:recovery.offer"),
    Step(f"recovery attest {_MEDIUM}"),
)
_NO_BACKUP_CONTAINER = ("no backup container runs", ExitStatus.UNREACHABLE)
CHART = (
    Step("host admit --key operator_key --timeout 1", "created the Secret", ExitStatus.UNREACHABLE),
    Step("backup setup --recovery-key recovery.key", *_NO_BACKUP_CONTAINER),
    Step("backup recipient add --recovery-key second.key", *_NO_BACKUP_CONTAINER),
    Step("backup recipient remove nobody", *_NO_BACKUP_CONTAINER),
    Step("backup recipient replace --recovery-key recovery.key", *_NO_BACKUP_CONTAINER),
    Step("restore --finish --recovery-key recovery.key", "the restore is finished"),
    Step("backup drill --recovery-key recovery.key"),
    Step("backup drill --interval-days 0", "the recovery key"),
    Step(
        "restore --from target --recovery-key recovery.key --database postgresql://keystead@localhost/keystead",
        "still has the volume",
        ExitStatus.REFUSED,
    ),
)
"""Most of these stop early without the chart's containers, which ``tests/cluster`` has."""
STEPS = (*USERS, *REPORTS, *CHART, *DOMAIN, *ERASURE, *RECOVERY)


def run_steps(steps: Iterable[Step], run: Callable[[str], CompletedProcess[str]], shredded: str) -> None:
    """Run the steps in the operator's shell, and report all that fail. ``shredded`` is the ID of a shredded key."""
    failures = []
    for step in steps:
        result = run(f"keystead --namespace kms {step.line.format(shredded=shredded)}")
        output = result.stdout + result.stderr
        has_false_advice = any(text in output for text in ("compromised", "Traceback", "/tmp/keystead-"))  # noqa: S108
        if result.returncode != step.status or step.output not in output or has_false_advice:
            failures.append(f"{step.line}: exit status {result.returncode}\n{output}")
    assert not failures, "\n".join(failures)
