"""Prints what each parser's worst inputs cost, and fails above the cap (``python -m tests.fuzzing.costs [PARSER]``)."""

import multiprocessing
import re
import resource
import sys
import time
from pathlib import Path

from keystead.errors import FormatError, KmipError, ServiceError
from keystead.host.terminal import print_lines
from keystead.transport.http.parsing import RequestRejected
from tests.fuzzing.worst_shapes import MIB, PARSERS

MAX_GROWTH_BYTES = 48 * MIB
MAX_ERROR_BYTES = 140_100  # AWS quotes the longest policy whole
# These two stop a runaway parser. They are far above the cap, because a parser may report a failed allocation as a
# syntax error.
_ADDRESS_SPACE_BYTES = 256 * MIB
_CPU_SECONDS = 10


def _read_memory(field):
    return 1024 * int(re.search(rf"{field}:\s*(\d+)", Path("/proc/self/status").read_text())[1])


def _measure(name, shape):
    parser = PARSERS[name]
    data = parser.shapes[shape](parser.max_bytes)
    assert len(data) <= parser.max_bytes
    resource.setrlimit(resource.RLIMIT_AS, (_read_memory("VmSize") + _ADDRESS_SPACE_BYTES,) * 2)
    resource.setrlimit(resource.RLIMIT_CPU, (_CPU_SECONDS,) * 2)
    Path("/proc/self/clear_refs").write_text("5")  # resets VmHWM
    before, started = _read_memory("VmHWM"), time.process_time()
    outcome = ""
    try:
        parser.parse(data)
    except (ServiceError, FormatError, KmipError, RequestRejected) as error:
        outcome = str(error)
    growth, seconds = _read_memory("VmHWM") - before, time.process_time() - started
    print_lines(f"{growth // MIB:4} MiB {seconds:6.3f} s  {name}, {shape}: {outcome[:60]}")
    assert growth <= MAX_GROWTH_BYTES
    assert len(outcome.encode(errors="replace")) <= MAX_ERROR_BYTES


def _find_failures(names):
    for name in names:
        for shape in PARSERS[name].shapes:
            child = multiprocessing.get_context("fork").Process(target=_measure, args=(name, shape))
            child.start()
            child.join()
            if child.exitcode:
                yield f"failed: {name}, {shape}"


if __name__ == "__main__":
    sys.exit("\n".join(_find_failures(sys.argv[1:] or PARSERS)) or 0)
