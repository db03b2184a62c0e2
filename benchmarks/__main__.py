"""``python -m benchmarks [NAME ...]``: measure and print."""

import argparse
import importlib
import signal
import sys
from typing import Final

from benchmarks.report import Figure, Options, format_json, format_table

BENCHMARK_NAMES: Final = (
    "path",
    "connections",
    "workloads",
    "tenants",
    "production",
    "batches",
    "library",
    "features",
    "operator_commands",
    "operations",
    "cores",
    "stages",
    "module",
    "signing",
    "frames",
    "policy",
    "memory",
    "startup",
    "rotation",
    "database",
    "release",
    "devices",
    "storage",
    "jobs",
    "roles",
    "iam",
    "scale",
    "accounts",
    "console",
    "kmip",
    "growth",
    "restore",
    "restore_memory",
    "history",
    "short_commands",
    "small_files",
    "large_files",
)
"""Sub-benchmarks: modules of this package with a function ``measure(options) -> list[Figure]``."""
ROOT_BENCHMARK_NAMES: Final = ("idle",)
"""Sub-benchmarks that need root, and run only if they are named."""


def main() -> None:
    """Run the benchmarks named on the command line, or all, and print the results."""
    parser = argparse.ArgumentParser(prog="python -m benchmarks", description=__doc__)
    parser.add_argument(
        "names",
        nargs="*",
        metavar="NAME",
        help=f"any of {', '.join(BENCHMARK_NAMES)} (the default), or as root {', '.join(ROOT_BENCHMARK_NAMES)}",
    )
    parser.add_argument("--seconds", type=float, default=4.0, help="duration of each load in seconds (default: 4)")
    parser.add_argument("--rounds", type=int, default=3, help="repetitions of each load (default: 3)")
    parser.add_argument(
        "--keys",
        type=int,
        default=100_000,
        help="keys for memory, rotation, database, scale, accounts, console, kmip, jobs, tenants, production "
        "and workloads (default: 100000)",
    )
    parser.add_argument("--against", metavar="COMMIT", help="what release compares with (default: the last release)")
    parser.add_argument("--json", action="store_true", help="print JSON")
    arguments = parser.parse_args()
    if unknown := set(arguments.names) - {*BENCHMARK_NAMES, *ROOT_BENCHMARK_NAMES}:
        parser.error(f"unknown benchmark: {', '.join(sorted(unknown))}")
    options = Options(
        seconds=arguments.seconds, rounds=arguments.rounds, keys=arguments.keys, against=arguments.against
    )
    # A background job ignores Ctrl-C, and so would the services, which are stopped with it.
    signal.signal(signal.SIGINT, signal.default_int_handler)
    sections: dict[str, list[Figure]] = {}
    for name in arguments.names or BENCHMARK_NAMES:
        sections[name] = importlib.import_module(f"benchmarks.{name}").measure(options)
        if not arguments.json:
            sys.stdout.write(format_table(name, sections[name]) + "\n\n")
            sys.stdout.flush()
    if arguments.json:
        sys.stdout.write(format_json(dict(sections)) + "\n")


if __name__ == "__main__":
    main()
