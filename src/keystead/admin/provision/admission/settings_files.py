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
from keystead.host.terminal import ExitStatus, print_json, print_lines, print_message


def show_fingerprints(root: Path, *, as_json: bool) -> int:
    """Print what ``keystead host add`` asks the operator to compare."""
    state = host_keys.read_domain_state(existing_host.find_state_directory(root))
    changes = host_keys.read_host_keys(root).list_missing_changes(state)
    checks = [check for change in changes for check in list_fingerprints_to_compare(change)]
    if sealed_settings.has_open_request(root):
        checks.append(sealed_settings.describe_request(sealed_settings.create_request(root)))
    checks.append(sealed_settings.describe_settings(sealed_settings.compute_settings_fingerprint(root)))
    if as_json:
        print_json({"fingerprints": {check.what: check.fingerprint for check in checks}})
    else:
        print_lines(*(f"{check.fingerprint}  {check.what}" for check in checks))
    return ExitStatus.DONE


def write_request(root: Path, output: Path, *, as_json: bool) -> int:
    """Write this host's request for the installation's settings."""
    request = sealed_settings.create_request(root)
    files.write_new_file(output, request)
    fingerprint = sealed_settings.describe_request(request).fingerprint
    _report(output, fingerprint, "send", "a host that has the settings", as_json=as_json)
    return ExitStatus.DONE


def write_settings(root: Path, request: Path, fingerprint: str, output: Path | None, *, as_json: bool) -> int:
    """Answer a request with a file that only its host can decrypt."""
    sealed = sealed_settings.seal_settings(root, files.read_document(request), fingerprint)
    output = output or files.append_suffix(request, ".age")
    files.write_output(output, sealed)
    _report(
        output, sealed_settings.compute_settings_fingerprint(root), "receive", "the host that asked", as_json=as_json
    )
    return ExitStatus.DONE


def apply_settings(root: Path, sealed: Path, fingerprint: str, *, as_json: bool) -> int:
    """Apply the settings in a file, and name the changes that a quorum has yet to approve."""
    sealed_settings.receive_settings(root, files.read_document(sealed), fingerprint)
    print_message("this host has the installation's settings")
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
    for command in commands:
        print_message(f"next, have a quorum approve: {command}")
    if as_json:
        print_json({"next": commands})
    return ExitStatus.DONE


def _report(output: Path, fingerprint: str, next_command: str, next_host: str, *, as_json: bool) -> None:
    if as_json:
        print_json({"file": str(output), "fingerprint": fingerprint})
    command = format_remote_command("host", "settings", next_command, output.name, "--fingerprint", fingerprint)
    print_message(f"written: {output}; next, on {next_host}: {command}")
