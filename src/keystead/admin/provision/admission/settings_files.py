"""``keystead host settings``, for sites that carry files instead of using SSH, and ``keystead host fingerprints``."""

from pathlib import Path

from keystead.admin.domain import files, rotation_rights
from keystead.admin.domain.documents import DomainDocumentLocation, read_domain
from keystead.admin.provision import existing_host
from keystead.admin.provision.admission import host_keys, sealed_settings
from keystead.core.domain.fingerprints import list_fingerprints_to_compare
from keystead.host import service_names
from keystead.host.advice import format_command, format_remote_command
from keystead.host.service_permissions import OPERATOR_PERMISSION_BY_SERVICE
from keystead.output.result import Remark, Result


def show_fingerprints(root: Path) -> Result:
    """Return the fingerprints that ``keystead host add`` asks the operator to compare."""
    state = host_keys.read_domain_state(existing_host.find_state_directory(root))
    changes = host_keys.read_host_keys(root).list_missing_changes(state)
    checks = [check for change in changes for check in list_fingerprints_to_compare(change)]
    if sealed_settings.has_open_request(root):
        checks.append(sealed_settings.describe_request(sealed_settings.create_request(root)))
    checks.append(sealed_settings.describe_settings(sealed_settings.compute_settings_fingerprint(root)))
    return Result(
        report={"fingerprints": {check.what: check.fingerprint for check in checks}},
        lines=[f"{check.fingerprint}  {check.what}" for check in checks],
    )


def write_request(root: Path, output: Path) -> Result:
    """Write this host's request for the installation's settings."""
    request = sealed_settings.create_request(root)
    changed = files.update_own_file(output, request, sealed_settings.identify_request, "choose another file")
    fingerprint = sealed_settings.describe_request(request).fingerprint
    return _describe_file(output, fingerprint, "send", "a host that has the settings", changed=changed)


def write_settings(root: Path, request: Path, fingerprint: str, output: Path | None) -> Result:
    """Answer a request with a file that only its host can decrypt."""
    sealed = sealed_settings.seal_settings(root, files.read_document(request), fingerprint)
    output = output or files.append_suffix(request, ".age")
    changed = files.update_own_file(output, sealed, sealed_settings.identify_answer, "give another --output")
    sent = sealed_settings.compute_settings_fingerprint(root)
    return _describe_file(output, sent, "receive", "the host that asked", changed=changed)


def apply_settings(root: Path, sealed: Path, fingerprint: str) -> Result:
    """Apply the settings in a file, and name the changes that a quorum has yet to approve."""
    changed = sealed_settings.receive_settings(root, files.read_document(sealed), fingerprint)
    data = existing_host.find_state_directory(root)
    keys, domain = host_keys.read_host_keys(root), read_domain(DomainDocumentLocation(data=data))
    commands = []
    for service in keys.services:
        operator = keys.build_operator(service)
        if domain.state.find_operator(operator.id) is None:
            file = data / f"{service_names.locate_operator_key(service)}.pub"
            permission = ("--permission", OPERATOR_PERMISSION_BY_SERVICE[service].name.lower())
            commands.append(format_command("domain", "request", "add-operator", operator.name, file, *permission))
    if rotation_rights.list_missing_changes(domain):
        commands.append(format_command("domain", "request", "share-rotation"))
    return Result(
        report={"next": commands},
        changed=changed,
        lines=[f"this host {'now' if changed else 'already'} has the installation's settings"],
        remarks=[Remark(f"next, have a quorum approve: {command}") for command in commands],
    )


def _describe_file(output: Path, fingerprint: str, next_command: str, next_host: str, *, changed: bool) -> Result:
    command = format_remote_command("host", "settings", next_command, output.name, "--fingerprint", fingerprint)
    verdict = Remark(f"{'written' if changed else 'already written'}: {output}; next, on {next_host}: {command}")
    return Result(report={"file": str(output), "fingerprint": fingerprint}, changed=changed, headlines=[verdict])
