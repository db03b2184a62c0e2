"""Entry point of the ``keystead`` program.

Each process imports only what it needs, because every import slows startup and adds to the code that must be trusted.
Services therefore bypass the command-line parser and load only their own entry point from ``keystead.bootstrap``.
"""

import atexit
import gc
import os
import sys
from contextlib import suppress
from pathlib import Path
from types import TracebackType
from typing import Final

from keystead.bootstrap import ServiceName
from keystead.primitives import presence

_OBJECTS_BEFORE_FIRST_COLLECTION: Final = 300_000
"""More than the modules of a command have. They are never garbage, and to scan them takes a tenth of its time."""
_SYSTEM_AUTHORITY_FILES: Final = ("/etc/ssl/certs/ca-certificates.crt", "/etc/pki/tls/certs/ca-bundle.crt")
"""Where Debian's and Red Hat's families of systems list the certificate authorities that they trust."""
_GENERATED_FILES: Final = Path("/etc/keystead")
_INHERITED_PYTHON_VARIABLES: Final = frozenset(
    {
        # Where the program is.
        "PYTHONDONTWRITEBYTECODE",
        "PYTHONHOME",
        "PYTHONNOUSERSITE",
        "PYTHONPATH",
        "PYTHONPLATLIBDIR",
        "PYTHONPYCACHEPREFIX",
        "PYTHONSAFEPATH",
        "PYTHONUSERBASE",
        # How it reads and writes text.
        "PYTHONCOERCECLOCALE",
        "PYTHONIOENCODING",
        "PYTHONUNBUFFERED",
        "PYTHONUTF8",
    }
)


def main() -> int:
    """Run the command line and return its exit status."""
    sys.excepthook = _print_unless_interrupted
    atexit.register(gc.freeze)  # the process ends anyway, so its last collections need not scan anything
    if sys.platform == "linux":
        _trust_system_authorities()
        return _run_on_linux()
    if sys.platform == "win32":
        from keystead.host.terminal import use_utf8_and_line_feeds  # noqa: PLC0415

        use_utf8_and_line_feeds()
    _choose_lazy_imports(sys.argv[1:])
    return _run_cli(sys.argv[1:])


def _print_unless_interrupted(kind: type[BaseException], error: BaseException, traceback: TracebackType | None) -> None:
    """Print the traceback of an uncaught exception, except for Ctrl-C before a command or service handles it."""
    if not isinstance(error, KeyboardInterrupt):
        sys.__excepthook__(kind, error, traceback)


def _trust_system_authorities() -> None:
    """A portable Python has its own list, which ignores what an administrator has added or removed."""
    for file in filter(os.path.exists, _SYSTEM_AUTHORITY_FILES):
        os.environ.setdefault("SSL_CERT_FILE", file)
        os.environ.setdefault("SSL_CERT_DIR", "/etc/ssl/certs")


def list_foreign_variables() -> list[str]:
    """Return the variables of this process that could change how Python runs a service."""
    names = {name for name in os.environ if name.startswith("PYTHON")} - _INHERITED_PYTHON_VARIABLES
    return [name for name in names if (name, os.environ[name]) != ("PYTHON_JIT", "0")]


def _restart_without_foreign_settings() -> None:
    """Replace this process if it has inherited settings that Python reads only at its start.

    The JIT, perf's trampolines and lazy imports of compiled code all need new executable memory, which a module's
    seccomp filter forbids. Others weaken a service, such as a fixed seed for hashes.
    """
    foreign = list_foreign_variables()
    has_jit_by_default = sys._jit.is_enabled() and "PYTHON_JIT" not in os.environ  # noqa: SLF001 - documented
    if foreign or has_jit_by_default:
        environment = {name: value for name, value in os.environ.items() if name not in foreign}
        os.execve(sys.executable, sys.orig_argv, environment | {"PYTHON_JIT": "0"})  # noqa: S606 - the same program


def locate_applied_file(config: Path) -> Path:
    """Return a generated file as it was written. After a reboot, Compose runs nothing that could undo an edit."""
    copy = _GENERATED_FILES / "applied" / config.name
    return copy if config.parent == _GENERATED_FILES and presence.exists(copy) else config


def _run_on_linux() -> int:
    if sys.argv[1:2] in (["serve"], ["open-backup-keys"]):
        _restart_without_foreign_settings()
    match sys.argv[1:]:
        case ["serve", service, "--config", config, *supervisor] if (
            service in tuple(ServiceName) and len(supervisor) <= 1
        ):
            gc.disable()  # until the service is running: importing modules creates no garbage
            from keystead.bootstrap.runtime.launch import run_service  # noqa: PLC0415

            return run_service(service, locate_applied_file(Path(config)), *map(int, supervisor))
        case ["supervise", watchdog, *restart_flag]:
            gc.disable()  # as above
            from keystead.bootstrap.supervisor.main import supervise  # noqa: PLC0415
            from keystead.bootstrap.supervisor.watchdog import PLAN_VARIABLE  # noqa: PLC0415

            gc.freeze()
            return supervise(os.environ.pop(PLAN_VARIABLE, ""), int(watchdog), is_restart=bool(restart_flag))
        case ["open-backup-keys"]:
            from keystead.bootstrap.backup_proof import run  # noqa: PLC0415

            return run()
        case ["pod-agent"]:
            from keystead.admin.pod_agent import serve  # noqa: PLC0415

            return serve(_run_cli)
        case ["health", "--config", config, *option] if option in ([], ["--live"], ["--newest-domain"]):
            # Service managers run this every few seconds, and loading the full CLI takes longer than the check itself.
            from keystead.admin.common.health import probe_service  # noqa: PLC0415
            from keystead.errors import OperatorError  # noqa: PLC0415
            from keystead.host.terminal import print_lines  # noqa: PLC0415

            with suppress(OperatorError):  # the full CLI below repeats the check and prints the error
                file = locate_applied_file(Path(config))
                result = probe_service(file, live="--live" in option, newest_domain="--newest-domain" in option)
                print_lines(*map(str, result.lines))
                return result.status
        case ["up", *options] if not {"-h", "--help"} & {*options}:
            # Printed first: on a busy host, loading the full CLI takes seconds.
            from keystead.host.terminal import reopen_closed_standard_streams, try_print_message  # noqa: PLC0415

            reopen_closed_standard_streams()
            try_print_message("starting")
    _choose_lazy_imports(sys.argv[1:])
    return _run_cli(sys.argv[1:])


def _postpone_first_collection() -> None:
    usual = gc.get_threshold()

    def restore_threshold(*_: object) -> None:
        gc.callbacks.remove(restore_threshold)
        if gc.get_threshold()[0] == _OBJECTS_BEFORE_FIRST_COLLECTION:  # a service sets its own
            gc.set_threshold(*usual)

    gc.set_threshold(_OBJECTS_BEFORE_FIRST_COLLECTION)
    gc.callbacks.append(restore_threshold)


def _run_cli(arguments: list[str]) -> int:
    _postpone_first_collection()
    from keystead.cli.app import run_cli  # noqa: PLC0415

    return run_cli(arguments)


def _choose_lazy_imports(arguments: list[str]) -> None:
    """Switch lazy imports on if the command's row asks for them. The keyword ``lazy`` would not compile on 3.14."""
    if sys.version_info >= (3, 15):
        from keystead.host.commands.table import find_command  # noqa: PLC0415

        # With this option, status reads the users' file as its owner, who may be unable to read the program.
        changes_user = any(word.startswith("--exposed-at") for word in arguments)
        if (row := find_command(arguments)) and row.imports_lazily and not changes_user:
            sys.set_lazy_imports("all")


if __name__ == "__main__":
    sys.exit(main())
