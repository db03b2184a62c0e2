"""The AWS CLI, loaded once for many commands.

Loading the CLI takes most of a command's time, so one process loads it and forks for each command.
"""

import atexit
import marshal
import os
import select
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
from functools import cache
from importlib import reload
from pathlib import Path
from typing import NoReturn

_CLIENT_SCRIPT = """\
#!{python} -SE
import marshal, os, socket, sys
with socket.socket(socket.AF_UNIX) as connection:
    connection.connect({address!r})
    socket.send_fds(connection, [marshal.dumps((sys.argv[1:], os.getcwd(), dict(os.environ)))], [0, 1, 2])
    connection.shutdown(socket.SHUT_WR)
    sys.exit(int(connection.recv(3) or 255))
"""
_RECEIVE_BUFFER_BYTES = 1 << 20
"""Buffer size for a command's arguments and environment."""


@cache
def start_aws_cli() -> Path:
    """Return a directory with an ``aws`` program that works until this process ends."""
    folder = Path(tempfile.mkdtemp())
    atexit.register(shutil.rmtree, folder)
    address = str(folder / "socket")
    with socket.socket(socket.AF_UNIX) as listening:
        listening.bind(address)
        listening.listen()
        command = [sys.executable, __file__, str(listening.fileno())]
        server = subprocess.Popen(command, pass_fds=[listening.fileno()], stdin=subprocess.PIPE, start_new_session=True)
    atexit.register(server.wait)
    atexit.register(server.stdin.close)
    program = folder / "aws"
    program.write_text(_CLIENT_SCRIPT.format(python=sys.executable, address=address))
    program.chmod(0o700)
    return folder


def _serve(listening: socket.socket) -> None:
    """Run commands until standard input is closed, which happens even if the tests are killed."""
    import awscli.clidriver  # noqa: PLC0415 - only this process needs it

    awscli.clidriver.create_clidriver()  # loads all that commands share
    signal.signal(signal.SIGCHLD, signal.SIG_IGN)  # children are never waited for
    while sys.stdin not in select.select([sys.stdin, listening], [], [])[0]:
        connection, _ = listening.accept()
        with connection:
            if os.fork() == 0:
                signal.signal(signal.SIGCHLD, signal.SIG_DFL)
                listening.close()
                _run(connection)


def _run(connection: socket.socket) -> NoReturn:
    """Run one command with the caller's files, directory and environment, and send back its exit status."""
    content, files, _, _ = socket.recv_fds(connection, _RECEIVE_BUFFER_BYTES, 3)
    while more := connection.recv(_RECEIVE_BUFFER_BYTES):
        content += more
    arguments, folder, environment = marshal.loads(content)  # noqa: S302 - from this user
    for own, given in enumerate(files):
        os.dup2(given, own)
        os.close(given)
    os.chdir(folder)
    os.environ.clear()
    os.environ.update(environment)
    os.environ["AWS_EC2_METADATA_DISABLED"] = "true"  # without credentials it would look for some outside of this host
    for name in ("awscli", "awscli.customizations.assumerole", "botocore.loaders"):
        reload(sys.modules[name])  # it reads the environment when it is loaded
    status = 255
    try:
        sys.argv = ["aws", *arguments]
        status = sys.modules["awscli.clidriver"].main()
    except SystemExit as ended:
        status = int(ended.code or 0)
    finally:
        sys.stdout.flush()
        connection.send(str(status).encode())
        os._exit(status)


if __name__ == "__main__":
    _serve(socket.socket(fileno=int(sys.argv[1])))
