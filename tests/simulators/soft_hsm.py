"""SoftHSM 2, a real PKCS #11 library, with its tokens in a temporary directory."""

import os
import subprocess
from collections.abc import Mapping
from pathlib import Path

from tests.programs import require_program

LIBRARY = next(
    (
        path
        for path in (
            "/usr/lib/softhsm/libsofthsm2.so",
            "/usr/lib64/softhsm/libsofthsm.so",
            "/usr/lib64/pkcs11/libsofthsm2.so",
        )
        if Path(path).exists()
    ),
    "libsofthsm2.so",
)
PASSWORD = "sesame-9"


def require_soft_hsm() -> None:
    require_program("softhsm2-util", "softhsm2")


def make_tokens(folder: Path, *labels: str) -> Mapping[str, str]:
    """Create a token for each label with ``PASSWORD`` as the user's PIN; return the environment that locates them."""
    require_soft_hsm()
    tokens, configuration = folder / "tokens", folder / "softhsm2.conf"
    tokens.mkdir()
    configuration.write_text(f"directories.tokendir = {tokens}\nlog.level = ERROR\n")
    environment = {"SOFTHSM2_CONF": str(configuration)}
    for label in labels:
        subprocess.run(
            ["softhsm2-util", "--init-token", "--free", "--label", label, "--so-pin", "officer-9", "--pin", PASSWORD],
            env={**os.environ, **environment},
            check=True,
            capture_output=True,
        )
    return environment


def configure_hardware_modules(folder: Path, libraries: Mapping[str, str]) -> tuple[list[str], Mapping[str, str]]:
    """Return the options and environment with which ``keystead up`` gives each module a token for all of its keys.

    ``libraries`` has the PKCS #11 library of each module, by the module's name.
    """
    (folder / "pin").write_text(PASSWORD)
    options = []
    for name, library in libraries.items():
        file = folder / f"{name}.toml"
        file.write_text(f'library = "{library}"\ntoken = "{name}"\npin_file = "pin"\ndomain_keys = true\n')
        options += ["--device", str(file)]
    return options, make_tokens(folder, *libraries)


class UnreliableHsm:
    """SoftHSM behind a wrapper library that returns errors chosen by the test, and records keys."""

    def __init__(self, folder: Path) -> None:
        """Compile the wrapper library into the directory."""
        require_soft_hsm()
        self._directory = folder
        self.library = str(folder / "unreliable.so")
        source = Path(__file__).with_name("unreliable_hsm.c")
        named = (f'-DSOFTHSM="{LIBRARY}"', f'-DFOLDER="{folder}"')
        flags = ("-std=gnu23", "-Wall", "-Werror", "-shared", "-fPIC")
        subprocess.run(
            [require_program("cc", "gcc"), *flags, *named, str(source), "-o", self.library, "-ldl"], check=True
        )

    def fail(self, function: str, value: int, times: int = 1) -> None:
        """Make the next calls of a function return this value."""
        with (self._directory / "faults").open("a") as faults:
            faults.write(f"{function} {value} {times}\n")

    def emulate_cloudhsm(self) -> None:
        """Accept passwords and templates, and create initialization vectors, as AWS CloudHSM does."""
        (self._directory / "cloudhsm").touch()

    def emulate_yubihsm(self) -> None:
        """Accept templates of new secrets as YubiHSM 2 does."""
        (self._directory / "yubihsm").touch()

    def count_calls(self, function: str) -> int:
        """Return how often a function was called."""
        return (self._directory / "calls").read_text().split().count(function)

    @property
    def generated_labels(self) -> set[str]:
        """The labels of all keys that were generated here."""
        return set((self._directory / "generated").read_text().split())

    @property
    def unwrapped_labels(self) -> set[str]:
        """The labels of all keys that were brought here wrapped."""
        return set((self._directory / "unwrapped").read_text().split())

    @property
    def computed_macs(self) -> list[bytes]:
        """The authentication codes that were computed here."""
        return [bytes.fromhex(code) for code in (self._directory / "codes").read_text().split()]

    def recover(self) -> None:
        """Stop returning errors, and forget what was recorded."""
        for name in ("faults", "calls", "cloudhsm", "yubihsm", "generated", "unwrapped", "codes"):
            (self._directory / name).unlink(missing_ok=True)
