"""The entry point. The chart sets ``POD`` to the pod's name, and ``POD_VALUES`` to its values as JSON."""

import os
import signal
import sys
from pathlib import Path

from keystead.bootstrap.pod.prepare import decode_values, prepare_pod
from keystead.bootstrap.pod.waiting import ask_coordinator_about_contact, wait_for_schema
from keystead.errors import OperatorError
from keystead.host.config import pods
from keystead.host.terminal import print_message


def main() -> int:
    """Prepare this pod, and return the exit status."""
    # The first process of a container ignores a signal that has no handler, which would delay the pod's deletion.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    service = pods.parse_pod_name(os.environ["POD"])
    try:
        values = decode_values(os.environ["POD_VALUES"])
        wait_for_schema(prepare_pod(Path("/"), service, values, ask_coordinator_about_contact))
    except OperatorError as error:
        print_message(error.problem, error.next_step)
        return 1
    return 0


if __name__ == "__main__":
    sys.exit(main())
