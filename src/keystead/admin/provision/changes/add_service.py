"""``keystead host add-service``: turns a service on in ``keystead.toml``, and requests the approval of its key."""

from pathlib import Path
from typing import Any, Final

from msgspec.structs import replace

from keystead.admin.backup.status.coverage import find_key_store_problems
from keystead.admin.domain import requests
from keystead.admin.domain.documents import DomainDocumentLocation, read_domain
from keystead.admin.provision import existing_host
from keystead.admin.provision.changes import apply, service_files
from keystead.core.domain.change_request import AddOperator
from keystead.core.domain.fingerprints import compute_operator_fingerprint
from keystead.core.domain.state import Operator
from keystead.errors import ForbiddenError, UsageError
from keystead.host import service_names
from keystead.host.advice import format_command
from keystead.host.config.service_table import SERVICES
from keystead.host.config.settings_file import SETTINGS_FILE, list_changes
from keystead.host.config.toml_io import select_non_default_fields
from keystead.host.service_permissions import OPERATOR_PERMISSION_BY_SERVICE
from keystead.output.result import Dialog, Remark, Result

_REPLACEABLE_SETTINGS: Final = frozenset({"object_store_credentials", "kmip.tls_names"})


def add_service(
    root: Path, service: str, values: dict[str, Any], approval: requests.RequestOptions | None, dialog: Dialog
) -> Result:
    """Apply the values that turn a service on, except those that are None; raises OperatorError."""
    values = {name: value for name, value in values.items() if value is not None}
    with existing_host.lock(root) as state:
        current = existing_host.read_settings(root)
        if "kmip" in values and current.kmip is not None:  # omitted options keep their values
            values["kmip"] = replace(current.kmip, **select_non_default_fields(values["kmip"]))
        desired, was_on = replace(current, **values), SERVICES[service].is_enabled(current)
        if not SERVICES[service].is_enabled(desired):
            raise UsageError(f"the {service} service needs {SERVICES[service].enabled_by}", "see --help")
        differing = [change for change in list_changes(current, desired) if change.name not in _REPLACEABLE_SETTINGS]
        if was_on and differing:
            raise ForbiddenError(
                f"this host already has the {service} service, and this would change {differing[0].describe()}",
                f"edit {SETTINGS_FILE}, and run {format_command('host', 'apply', root=root)}",
            )
        result = apply.change_settings(root, dialog, **values)
    verdict = f"this host already has the {service} service" if was_on else f"added the {service} service"
    warnings = [Remark(f"warning: {problem.what}: {problem.next_step}") for problem in find_key_store_problems(state)]
    result = replace(
        result, report={"service": service}, lines=[verdict, *result.lines[1:]], remarks=[*result.remarks, *warnings]
    )
    requested = None if approval is None else _request_approval(root, service, approval, dialog)
    if requested is None:
        return result
    return replace(
        requested,
        changed=result.changed or requested.changed,
        headlines=[Remark(verdict), *requested.headlines],
        remarks=[*result.remarks, *requested.remarks],
        status=requested.status or result.status,
    )


def _request_approval(root: Path, service: str, approval: requests.RequestOptions, dialog: Dialog) -> Result | None:
    """Request the domain change that adds the service's key as an operator, unless the domain has it.

    The operator's name starts with the host's name, so that ``remove-host`` finds it.
    """
    source = DomainDocumentLocation(data=existing_host.find_state_directory(root))
    domain, public_key = read_domain(source).state, service_files.ensure_operator_key(root, service)
    if existing_host.find_operator_name(source.data, domain, service):
        return None
    host = existing_host.find_operator_name(source.data, domain, service_names.HOST_LINK_SERVICE)
    host = host or existing_host.read_settings(root).name
    permissions = frozenset({OPERATOR_PERMISSION_BY_SERVICE[service]})
    operator = Operator.from_public_key(f"{host}-{service}" if host else service, public_key, permissions)
    fingerprint = compute_operator_fingerprint(operator)
    dialog.report_progress(
        f"the key of {operator.name} has the fingerprint {fingerprint}; it works once a quorum approves it"
    )
    approval = replace(approval, fingerprints=(fingerprint,))  # the key has not left this host, so nobody compares it
    return requests.request_change(source, lambda *_: AddOperator(operator), approval)
