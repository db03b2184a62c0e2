"""``encrypt``, ``decrypt``, ``sign`` and ``verify`` of one large file, beside age and OpenSSL."""

import os
from typing import Final

from benchmarks.peers import KEYSTEAD, Job, find_program, open_shell
from benchmarks.report import Figure, Options

_MEBIBYTES_PER_SECOND: Final = 256
"""For each of ``--seconds``, so that the default is 1 GiB."""
_OUTPUTS: Final = ("file.enc", "file.age", "ours", "theirs", "file.sig")


def measure(options: Options) -> list[Figure]:
    """Return the CPU time of each command, and its ratio to that of the peer. It needs disk for five such files."""
    size = round(options.seconds * _MEBIBYTES_PER_SECOND)
    age = find_program(".venv-clients/programs/bin/age")
    digest = ("openssl", "dgst", "-sha384", "file")  # age signs nothing, and our files have such a signature
    with open_shell() as shell:
        with (shell.folder / "file").open("wb") as file:
            file.writelines(os.urandom(1024 * 1024) for _ in range(size))
        shell.run(age.with_name("age-keygen"), "--output", "age.key")
        shell.run("openssl", "ecparam", "-genkey", "-name", "prime256v1", "-out", "private.pem")

        def check_and_remove_outputs() -> None:
            shell.run("cmp", "file", "ours")
            shell.run("rm", *_OUTPUTS)

        jobs = [
            Job(
                f"encrypt {size:,} MiB",
                (KEYSTEAD, "encrypt", "file", "--key", "data", "--output", "file.enc"),
                [(age, "--encrypt", "--identity", "age.key", "--output", "file.age", "file"), digest],
                "at most 1",
            ),
            Job(
                f"decrypt {size:,} MiB",
                (KEYSTEAD, "decrypt", "file.enc", "--output", "ours"),
                [(age, "--decrypt", "--identity", "age.key", "--output", "theirs", "file.age"), digest],
                "at most 1",
            ),
            Job(
                f"sign {size:,} MiB",
                (KEYSTEAD, "sign", "file", "--key", "releases"),
                [("openssl", "dgst", "-sha256", "-sign", "private.pem", "-out", "signature", "file")],
                "at most 1.3",
            ),
            Job(
                f"verify {size:,} MiB",
                (KEYSTEAD, "verify", "file", "--key", "releases"),
                [("openssl", "dgst", "-sha256", "-prverify", "private.pem", "-signature", "signature", "file")],
                "at most 1.3",
            ),
        ]
        return shell.compare(jobs, options.rounds, check_and_remove_outputs)
