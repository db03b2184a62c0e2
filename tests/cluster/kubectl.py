"""``kubectl --namespace NAME exec [--stdin] POD --container NAME -- COMMAND``, for which a real kubelet has a server.

Its first argument is the directory that contains the pods.
"""

import argparse
import os
import subprocess
import sys
from pathlib import Path

parser = argparse.ArgumentParser()
for name in ("pods", "exec", "pod"):
    parser.add_argument(name)
parser.add_argument("--namespace", required=True)
parser.add_argument("--container", required=True)
parser.add_argument("--stdin", action="store_true")
end = sys.argv.index("--")
given = parser.parse_args(sys.argv[1:end])
pod = max(Path(given.pods).glob(f"{given.pod}.*"), key=lambda folder: int(folder.suffix[1:]))
command = [pod / given.container, *sys.argv[end + 1 :]]
with subprocess.Popen(command, stdin=subprocess.PIPE) as process:
    os.fchmod(process.stdin.fileno(), 0o666)  # runtimes let the container's user open it as /dev/stdin
    process.communicate(sys.stdin.buffer.read() if given.stdin else b"")
sys.exit(process.returncode)
