"""Gives each exposed secret the commands of ``docs/how-to/incidents.md`` that replace it."""

import shlex
from collections.abc import Sequence
from pathlib import Path
from typing import Final, NamedTuple

from keystead.admin.provision.key_replacement.command import AUDIT_TRAIL_PATTERNS
from keystead.admin.status.exposure.facts import Survey
from keystead.core.domain.state import Permission
from keystead.core.exposure import Kind, Secret
from keystead.host import data_directory, endpoint
from keystead.host.advice import format_command, format_remote_command, get_layout
from keystead.host.config.service_table import TLS_CERTIFICATE_FILE
from keystead.host.layout import LayoutName
from keystead.primitives import presence

OPERATOR_KEY: Final = "OPERATOR_KEY"
_SAVE_TRAILS_COMMAND: Final = f"tar --create --ignore-failed-read {' '.join(AUDIT_TRAIL_PATTERNS)}"


class Advice(NamedTuple):
    """The next step for a secret, and its commands in order."""

    next_step: str
    commands: Sequence[str] = ()


def advise(secret: Secret, survey: Survey, since: str | None) -> Advice:
    """``since`` is when the last region got a domain key that is not exposed; None if one has none yet."""
    if secret.kind is Kind.DOMAIN_KEY:
        return _advise_domain_key(survey.select_directory(secret.region), has_new_key=since is not None)
    if secret.kind in {Kind.KMS_KEYS, Kind.UNROTATABLE_KEYS}:
        return _advise_kms_keys(secret, survey, since)
    if secret.id in survey.replaceable_ids:
        return _advise_replacement(survey)
    if secret.id in survey.hosts and survey.is_joined:
        return _advise_new_host(survey.hosts[secret.id], survey.data)
    advisers = {
        Kind.RECOVERY_KEY: _advise_recovery_key,
        Kind.OPERATOR_KEY: _advise_operator_key,
        Kind.MODULE: _advise_module,
        Kind.SERVICE_KEY: _advise_service_key,
        Kind.TLS_KEY: _advise_certificate,
        Kind.IDENTITY_STORE: _advise_identity_store,
        Kind.ACCESS_KEY: _advise_access_key,
    }
    return advisers[secret.kind](secret, survey)


def _format_request(survey: Survey, region: str, *words: object) -> str:
    data = survey.select_directory(region)
    return format_command("domain", "request", "--sign-with", OPERATOR_KEY, *words, data=data)


def _advise_recovery_key(secret: Secret, survey: Survey) -> Advice:
    new_key = ("--recovery-key", "new.key")
    if secret.id in survey.job_recipients - survey.automatic_recipients:  # if both use it, the jobs come second
        keygen = format_command("backup", "keygen", *new_key, "--new-recovery-key", "--output", "FILE")
        return Advice("write a new file, take an extra copy with it, and add --backup-keys FILE here", [keygen])
    return Advice(
        "replace it on each host, and keep the old key for as long as its backups",
        [format_command("backup", "recipient", "replace", *new_key), format_command("backup", "drill", *new_key)],
    )


def _advise_operator_key(secret: Secret, survey: Survey) -> Advice:
    requests: list[tuple[str, ...]] = [("add-operator", "NAME", "NEW.pub", "--permission", "govern")]
    if survey.is_named_in_rules(secret.region, secret.id):
        requests.append(("--sign-with", "NEW", "change-rules", "--replace", f"{secret.name}=NAME"))
    requests.append(("--sign-with", "NEW", "remove-operator", secret.name))
    return Advice(
        "let the successor NAME run ssh-keygen -t ed25519 -f NEW on a trusted computer; afterwards, sign with NEW",
        [_format_request(survey, secret.region, *words) for words in requests],
    )


def _advise_new_host(host: str, data: Path) -> Advice:
    saving = f"cd {shlex.quote(str(data))} && {_SAVE_TRAILS_COMMAND}"
    signing = ("--key", OPERATOR_KEY)
    return Advice(
        f"replace {host}, at OLD_HOST, with a newly installed NEW_HOST; run this on your computer",
        [
            f"ssh root@OLD_HOST {shlex.quote(saving)} > {shlex.quote(f'{host}-audit-trails.tar')}",
            format_remote_command("host", "add", "--via", "root@OLD_HOST", *signing, "root@NEW_HOST"),
            format_remote_command("host", "remove", "--via", "root@NEW_HOST", *signing, host),
        ],
    )


def _advise_module(secret: Secret, survey: Survey) -> Advice:
    layout, data = get_layout().name, survey.select_directory(secret.region)
    if secret.id in survey.recovery_members:
        removal = _format_request(survey, secret.region, "remove-module", secret.name)
        return Advice("first add another recovery member, and test it in a drill", [removal])
    if layout is LayoutName.COMPOSE:
        making = format_command("recovery", "make", "medium")
        return Advice("make a new recovery member, take a backup, and restore with that member", [making])
    if layout is LayoutName.KUBERNETES:
        return _advise_new_volume()
    signing = ("--sign-with", OPERATOR_KEY)
    return Advice(
        "replace one at a time, with a FILE that describes an HSM: see docs/how-to/hardware-security-modules.md",
        [
            format_command("module", "add", "--device", "FILE", *signing, data=data),
            format_command("module", "remove", secret.name, *signing, data=data),
        ],
    )


def _advise_replacement(survey: Survey) -> Advice:
    command = format_command("host", "replace-keys", *survey.options, "--key", OPERATOR_KEY)
    return Advice("replace them with this command; if it stops, it says how to go on", [command])


def _advise_new_volume() -> Advice:
    return Advice(
        "save the audit trails, and replace the volume of one pod at a time, as step 5 describes; after each, run",
        [format_command("host", "admit", "--key", OPERATOR_KEY)],
    )


def _advise_service_key(secret: Secret, survey: Survey) -> Advice:
    if not secret.is_replaceable:
        return Advice("leave it, because new pods need it to start; keep the chart's network policies on")
    operators = survey.find_operator(secret.id)
    removals = [_format_request(survey, region, "remove-operator", secret.id) for region in operators]
    if get_layout().name is not LayoutName.KUBERNETES:
        return Advice("no service of this host has that key; remove it once nothing else uses it", removals)
    if Permission.VOUCH in operators[secret.region].permissions:
        return _advise_new_volume()
    return Advice("first give the service a new key and restart it, as step 5 describes, or it fails", removals)


def _advise_domain_key(data: Path | None, *, has_new_key: bool) -> Advice:
    drop = format_command("shred", "finish", "--retired-keys", "--key", OPERATOR_KEY, data=data)
    if has_new_key:
        return Advice("drop them; you can go on with the next step while this waits", [drop])
    begin = format_command("rotation", "begin", "--key", OPERATOR_KEY, data=data)
    return Advice("once no exposed module is left, add a new domain key, and drop the old ones", [begin, drop])


def _advise_certificate(secret: Secret, survey: Survey) -> Advice:
    layout = get_layout()
    if layout.name is LayoutName.KUBERNETES:
        return Advice("replace the certificate and its key in the service's Secret, as step 7 describes")
    if layout.name is not LayoutName.UP:
        return Advice("run this, and the commands that it names", [format_command("host", "trust", "renew")])
    if not presence.exists(generated := survey.data / secret.name / TLS_CERTIFICATE_FILE):
        return Advice("replace your certificate with one that has a new key, and revoke the old one")
    return Advice(
        f"delete the certificate, then {layout.advise_start(secret.name)}, and give clients the new one",
        [shlex.join(("rm", str(generated)))],
    )


def _advise_identity_store(_secret: Secret, _survey: Survey) -> Advice:
    replace_keys = format_command("principal", "replace-keys", "--end-sessions")
    return Advice("replace its keys; applications then have to assume their roles again", [replace_keys])


def _advise_access_key(secret: Secret, survey: Survey) -> Advice:
    commands = [format_command("access", "revoke", secret.id)]
    stored = endpoint.read_credentials(survey.data)
    if stored is not None and stored.access_key_id == secret.id:  # the stored key cannot be revoked
        commands.insert(0, shlex.join(("rm", str(survey.data / data_directory.CREDENTIALS_FILE))))
    creating = f"{format_command('principal', 'key', 'root')}, and {format_command('access', 'issue', 'NAME')}"
    return Advice(f"revoke all of these; only then create new ones, with {creating}", commands)


def _advise_kms_keys(secret: Secret, survey: Survey, since: str | None) -> Advice:
    rotate = format_command("key", "rotate", "--all", "--unless-rotated-since", since or "TIME")
    if len(survey.directories) > 1:
        rotate += f" --region {secret.region}"
    if not secret.is_replaceable:
        return Advice(
            "follow what this command says of each; a key that gets a successor stays listed until it is destroyed, "
            "so disable an old signing key, and have verifiers distrust it",
            [rotate],
        )
    when = "" if since else "after step 6, which gives the TIME, "
    return Advice(f"{when}rotate them as an administrator of each account", [rotate])
