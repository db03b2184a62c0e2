"""``keystead host endpoint``: changes the address, the port and the TLS certificate in ``keystead.toml``."""

from pathlib import Path
from typing import Any

from msgspec.structs import replace

from keystead.admin.provision import existing_host
from keystead.admin.provision.changes import apply, settings_certificates
from keystead.admin.provision.setup import certificate_checks
from keystead.errors import UsageError
from keystead.host import endpoint, listener
from keystead.host.advice import format_command
from keystead.host.config.host_settings import HostSettings
from keystead.output.result import Dialog, Remark, Result


def change_endpoint(root: Path, options: dict[str, Any], dialog: Dialog, *, replaces_authority: bool) -> Result:
    """Apply the options that have a value, and return the URLs for clients; raises OperatorError."""
    state, result = existing_host.find_state_directory(root), Result(changed=False)
    if values := {name: value for name, value in options.items() if value}:
        with existing_host.lock(root):
            values = _complete_values(root, existing_host.read_settings(root), values)
            result = apply.change_settings(root, dialog, replaces_authority=replaces_authority, **values)
        verdict, *changes = map(str, result.lines)
        result = replace(result, headlines=[Remark(verdict, [line.strip() for line in changes])])
    endpoints = endpoint.read_endpoint_file(state)
    urls = {"endpoint": endpoints.url, "storage": endpoints.storage, "identity": endpoints.identity}
    return replace(result, report=urls, lines=[f"{name:11}{url}" for name, url in urls.items() if url])


def _complete_values(root: Path, current: HostSettings, values: dict[str, Any]) -> dict[str, Any]:
    """Let one kind of certificate replace the other, and let the identity service accept a new name."""
    certificate_checks.check_tls_options(
        values.get("tls_cert"), values.get("tls_key"), values.get("tls_names", ()), root
    )
    if ("identity_tls_cert" in values) != ("identity_tls_key" in values):
        raise UsageError(
            "the identity service needs a certificate and its key",
            "give both --identity-tls-cert and --identity-tls-key",
        )
    if "identity_tls_cert" in values and not current.identity:
        raise UsageError(
            "this host has no identity service", f"add one with {format_command('host', 'add-service', 'identity')}"
        )
    name = values.get("public_name", "")
    if values.keys() & {"tls_names", "tls_cert"}:
        values = {"tls_names": (), "tls_cert": None, "tls_key": None} | values
        desired = replace(current, **values)
        name = listener.choose_public_host_name(desired.host, settings_certificates.read_names(root, desired), name)
    if name and current.identity_names:  # without a list, it accepts every name
        accepted = listener.format_url(name, current.identity_port, None).removeprefix("http://")
        values["identity_names"] = tuple(dict.fromkeys((*current.identity_names, accepted)))
    return values
