"""Formats audit records as lines: with ARNs for scripts, and with names for people."""

import re
from pathlib import Path
from typing import Final

from keystead.admin.audit.pods import locate_key_names
from keystead.admin.cluster.pod_directory import call_at
from keystead.admin.common.key_names import read_key_names
from keystead.core.audit.blocks import APPROVERS_CONTEXT_KEY, PARAMETERS_CONTEXT_KEY
from keystead.core.audit.parameters import decode_parameters
from keystead.core.audit.reading import AuditEntry
from keystead.core.protocols.proof import ACCESS_KEY_CONTEXT_KEY
from keystead.core.request_ids import format_request_id
from keystead.host.data_directory import DataDirectory, read_host_installations
from keystead.output.formatting import format_time
from keystead.primitives import presence

_ARN_PATTERN: Final = re.compile(r"arn:aws:\w+:[\w-]*:(?P<account>\d{12}):(?P<resource>.+)")
_SHOWN_PARAMETERS: Final = ("aliasName", "granteePrincipal", "replicaRegion", "primaryRegion")


def format_line_with_arns(entry: AuditEntry) -> str:
    """Return the six fields that scripts rely on."""
    return _join_fields(entry, entry.standing.principal, entry.keys)


class NamedLineFormatter:
    """Shows the names of keys and callers, the access key, and the main parameter of a change."""

    def __init__(self, data: Path) -> None:
        """Use the current names in this data directory, if it has an installation."""
        installation = DataDirectory(data).read_installation() if presence.is_dir(data) else None
        self._account = "" if installation is None else installation.account_id
        self._key_names = call_at(locate_key_names(data), read_key_names)
        for directory, other in read_host_installations(data).items():
            if other != installation:  # regions can choose the same names
                self._key_names |= {arn: f"{other.region}:{name}" for arn, name in read_key_names(directory).items()}

    def format_line(self, entry: AuditEntry) -> str:
        """Return the line for one record."""
        context = entry.standing.context
        parameters = decode_parameters(context.get(PARAMETERS_CONTEXT_KEY, ""))
        fields = [
            _join_fields(entry, self._shorten(entry.standing.principal), tuple(map(self._shorten, entry.keys))),
            context.get(ACCESS_KEY_CONTEXT_KEY, "-"),
            *[f"{name}={self._shorten(str(parameters[name]))}" for name in _SHOWN_PARAMETERS if name in parameters],
        ]
        if approvers := decode_parameters(context.get(APPROVERS_CONTEXT_KEY, "")):
            fields.append(f"approvingOperators={','.join(map(str, approvers.values()))}")
        return " ".join(fields)

    def _shorten(self, text: str) -> str:
        arn = _ARN_PATTERN.fullmatch(text)
        if arn is None:
            return text
        name = self._key_names.get(text, arn["resource"])
        # Other accounts can choose the same names.
        return name if arn["account"] == self._account else f"{arn['account']}:{name}"


def _join_fields(entry: AuditEntry, caller: str, keys: tuple[str, ...]) -> str:
    request = format_request_id(entry.use.id).decode()
    outcome = entry.use.code or "ok"
    return " ".join((format_time(entry.time), entry.standing.action, caller, ",".join(keys) or "-", outcome, request))
