"""Processes import only what they need, because imports delay the start, and clients wait for restarts."""

import subprocess
import sys
from pathlib import Path

import pytest

from keystead.bootstrap import ServiceName
from keystead.cli.app import build_cli

pytestmark = pytest.mark.slow

CLI_ONLY_IMPORTS = {"typer", "rich", "keystead.cli.app", "aws_encryption_sdk", "botocore"}
"""Modules of the command line."""
UNNEEDED_IMPORTS_BY_SERVICE = {
    "module": {"http.client"},
    "coordinator": {"http.client", "keystead.core.operations.table"},
    "authentication": {"http.client"},
    "cryptography": {"http.client"},
    "keystores": {"keystead.core.operations.table"},
}
"""Modules that take long to load."""
SECURITY_MODULE_IMPORTS = Path(__file__).parents[1] / "security_module_imports.txt"
"""The Keystead modules and third-party packages that run next to the domain keys, one name per line."""
LIST_SECURITY_MODULE_IMPORTS = """
import sys
at_startup = set(sys.modules)
import keystead.__main__
import keystead.bootstrap.runtime.launch
import keystead.bootstrap.security_module
import keystead.services.security_module.attestation  # loaded only if roots of trust are configured
for name in sys.modules.keys() - at_startup:
    package = name.partition(".")[0]
    if package == "keystead":
        print(name)
    elif package not in sys.stdlib_module_names and getattr(sys.modules[name], "__file__", None):
        print(package)
"""


def list_imported_modules(program: str) -> set[str]:
    """Return the modules that a program has imported at its end."""
    command = [sys.executable, "-c", f"{program}\nimport sys; print(*sys.modules)"]
    return set(subprocess.run(command, capture_output=True, text=True, check=True).stdout.split())


def test_the_security_module_loads_exactly_the_listed_code() -> None:
    """Every import enlarges the trusted computing base, whose size the threat model states."""
    command = [sys.executable, "-c", LIST_SECURITY_MODULE_IMPORTS]
    loaded = set(subprocess.run(command, capture_output=True, text=True, check=True).stdout.split())
    listed = set(SECURITY_MODULE_IMPORTS.read_text().split())
    assert loaded - listed == set(), f"avoid these imports, or add them to {SECURITY_MODULE_IMPORTS.name}"
    assert listed - loaded == set(), f"remove these from {SECURITY_MODULE_IMPORTS.name}"


def test_a_restarted_supervisor_imports_only_the_modules_it_needs() -> None:
    """It imports neither the first start nor the command line."""
    loaded = list_imported_modules("""
import sys
from contextlib import suppress
from keystead.__main__ import main
sys.argv[1:] = ["supervise", "1", "again"]
with suppress(ValueError):
    main()
""")
    assert "keystead.bootstrap.supervisor.main" in loaded
    assert loaded & (CLI_ONLY_IMPORTS | {"cryptography", "keystead.bootstrap.supervisor.first_start"}) == set()


@pytest.mark.parametrize(
    "role", ["module", "coordinator", "authentication", "cryptography", "keystores", "audit", "link"]
)
def test_a_service_imports_no_command_line_modules(role: str) -> None:
    """Roles never print tables or parse options, and serve Prometheus only if they are told to.

    Those that every service starts send no HTTP requests, except for a coordinator with webhooks.
    """
    loaded = list_imported_modules(f"import keystead.bootstrap.{ServiceName(role).entry_point}")
    assert loaded & ({*CLI_ONLY_IMPORTS, "prometheus_client"} | UNNEEDED_IMPORTS_BY_SERVICE.get(role, set())) == set()


def test_a_command_builds_no_other_command() -> None:
    """To prepare all takes a tenth of the time of a command."""
    for name in ("domain", "status", "encrypt", "up"):
        assert build_cli(name).commands.keys() == {name}
    assert {"audit", "domain", "status"} <= build_cli("unknown").commands.keys()


def test_a_command_imports_no_modules_of_other_commands() -> None:
    """Otherwise help and completion would wait for cryptography and database libraries."""
    loaded = list_imported_modules("""
import sys
from keystead.__main__ import main
sys.argv[1:] = ["domain", "--help"]
main()
""")
    assert "keystead.cli.domain" in loaded
    assert {
        name for name in loaded if name.startswith(("keystead.admin", "keystead.client", "keystead.services"))
    } == set()
    assert "cryptography" not in loaded


def test_a_command_imports_the_table_library_only_to_print_a_table() -> None:
    """Programs call commands with ``--json``, many times."""
    loaded = list_imported_modules("""
import sys
from keystead.__main__ import main
sys.argv[1:] = ["status", "--json", "--data", "nowhere"]
main()
""")
    assert "keystead.admin.status.host_status" in loaded
    assert "rich.console" not in loaded


def test_a_long_command_collects_garbage_as_usual_after_its_start() -> None:
    loaded = list_imported_modules("""
import gc, sys
from keystead.__main__ import main
sys.argv[1:] = ["version"]
usual = gc.get_threshold()
main()
assert gc.get_threshold() > usual
objects = [[] for _ in range(gc.get_threshold()[0])]
assert (gc.get_threshold(), gc.callbacks) == (usual, [])
""")
    assert "keystead.cli.app" in loaded


def test_the_file_commands_load_no_library_that_they_do_not_use() -> None:
    loaded = list_imported_modules("from keystead.client import files, reencryption, signatures")
    assert "aws_encryption_sdk" in loaded
    assert loaded & {"asyncio", "boto3", "rich"} == set()


def test_a_deferred_module_loads_when_the_library_uses_it() -> None:
    loaded = list_imported_modules("""
import keystead.client.messages
from aws_encryption_sdk.key_providers import kms
assert kms.boto3.session.Session is __import__("boto3").Session
""")
    assert "boto3.session" in loaded


def test_a_table_for_a_pipe_is_printed_without_the_console_of_rich() -> None:
    loaded = list_imported_modules("""
from keystead.output import printing, result
printing.print_table(result.Table(["heading"], [["cell"]]))
""")
    assert {"cell", "rich.console"} & loaded == {"cell"}
