"""A real security module that restarts after each crash, quickly, because this process has already loaded its code.

It writes each start, and the wait status (wait(2)) of each end. Core dumps are enabled as far as the host allows, to
test that the module prevents them itself.
"""

import os
import resource
import signal
import sys
from pathlib import Path

from keystead.bootstrap.security_module import run_module
from keystead.host.config.module_schema import ModuleConfiguration
from keystead.host.config.toml_io import load
from keystead.primitives.randomness import SystemRandomness


def run(configuration: ModuleConfiguration) -> int:
    """Run the module once and return its wait status."""
    module = os.fork()
    if module == 0:
        run_module(configuration, SystemRandomness())
        sys.exit()
    print(module, flush=True)  # noqa: T201 -- the test reads it
    _, status = os.waitpid(module, 0)
    print(status, flush=True)  # noqa: T201 -- likewise
    return status


if __name__ == "__main__":
    _, most = resource.getrlimit(resource.RLIMIT_CORE)
    resource.setrlimit(resource.RLIMIT_CORE, (most, most))
    signal.signal(signal.SIGQUIT, signal.SIG_DFL)
    os.chdir(sys.argv[1])
    while run(load(Path("module.toml"), ModuleConfiguration)):
        pass
