"""Decides whether ``keystead up --dev`` can run the identity service on an existing data directory."""

import shlex
from pathlib import Path

from keystead.bootstrap.runtime.service_config import load_operator_identity
from keystead.bootstrap.runtime.trust_anchors import load_pinned_domain
from keystead.bootstrap.supervisor.main import find_keystead_executable
from keystead.errors import OperatorError
from keystead.host import service_names, terminal
from keystead.host.data_directory import DOMAIN_DIRECTORY
from keystead.host.service_names import IDENTITY_SERVICE
from keystead.primitives import presence
from keystead.primitives.randomness import SystemRandomness


def check_identity_service_listed(data: Path, domain: str) -> bool:
    """Return whether the domain lists the identity service. If not, create its key and print how to add it.

    An identity service that is not listed rejects every request, even those that the front end answers without it.
    """
    try:
        state = load_pinned_domain(str(data / DOMAIN_DIRECTORY), domain).state
    except OperatorError:
        return True  # the services report or repair this, as they do without --dev
    key = data / service_names.locate_operator_key(IDENTITY_SERVICE)
    if presence.exists(key) and state.find_operator(load_operator_identity(str(key)).operator) is not None:
        return True
    from keystead.admin.domain.signing import find_first_operator_key  # noqa: PLC0415  # slow to import
    from keystead.bootstrap.supervisor.first_start import load_or_create_operator_key  # noqa: PLC0415  # slow to import

    load_or_create_operator_key(key, IDENTITY_SERVICE, SystemRandomness())
    finish = ["upgrade", "finish", "--data", str(data)]
    request = ["domain", "request", "--data", str(data)]
    if operator_key := find_first_operator_key(data):
        request += ["--sign-with", str(operator_key), "--yes"]  # the key never leaves this host, so nobody compares it
    request += ["add-operator", IDENTITY_SERVICE, f"{key}.pub", "--permission", "identify"]
    program = find_keystead_executable()
    terminal.try_print_message(
        "roles and AWS IAM stay off, because the domain does not list the identity service",
        f"to turn them on at the next start, run: {program} {shlex.join(finish)} && {program} {shlex.join(request)}",
    )
    return False
