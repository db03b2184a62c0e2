"""The entry point of the chart's ``backup`` containers. The chart sets ``POD`` and ``BACKUP_VALUES``."""

# ruff: noqa: PLC0415 - a module's pod does not load the writer

import asyncio
import os
import signal
import sys
from pathlib import Path

from keystead.host import service_names
from keystead.host.config import pods
from keystead.output.printing import TerminalDialog
from keystead.primitives.process_hardening import disable_memory_dumps


def main() -> None:
    """Run until a signal ends the process."""
    # The first process of a container ignores a signal that has no handler, which would delay the pod's deletion.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(0))
    disable_memory_dumps()
    service = pods.parse_pod_name(os.environ["POD"])
    if service == service_names.COORDINATOR_SERVICE:
        from keystead.admin.backup.pods.writer_service import serve_writer

        asyncio.run(serve_writer(Path("/"), os.environ["BACKUP_VALUES"], TerminalDialog()))
    else:
        from keystead.admin.backup.pods.part_server import PartServer

        PartServer(Path("/"), service, TerminalDialog()).serve_forever()


if __name__ == "__main__":
    main()
