"""Searches what a run has left behind for the secrets that it made.

A test gathers places, each a name with its content: outputs, logs, and the files of the working and home directories.
Only the files that a guide tells its reader to guard may have a secret, and git must stage none of them.
"""

import base64
import re
import subprocess
from collections.abc import Iterable, Mapping
from contextlib import suppress
from fnmatch import fnmatch
from pathlib import Path
from tempfile import TemporaryDirectory

from keystead.admin.iam.principals import read_identity_store

CHECKOUT_IGNORE_FILE = Path(__file__).parents[1] / ".gitignore"
GUARDED_FILES = (
    *("*.profile", ".aws/credentials", ".aws/cli/cache/*", "signer.json"),  # credentials
    *("*.key", "ada", "ben", "owner.pem"),  # recovery keys and private keys
    "keystead.backup",
)
"""Beside data directories, the files that the guides tell their readers to guard."""
_GUARDED_IN_PRODUCTION = (
    *("credentials", "credentials-AKIA*", "access-key", "root.env", "s3.toml"),  # credentials
    *("operator_key", "new_key", "cy", ".ssh/*"),  # private keys
    *("keystead-objects/*", "operator/*", "saved-*"),
)
"""What the guides for hosts, containers and clusters add."""
PRINTS_A_SECRET = re.compile(
    r"keystead (env|principal (key|session))\b(?![^(]*\))|aws (iam create-access-key|sts )|kubectl .*get secret.* json"
)
"""The commands whose job that is, unless their output is captured."""
_SECRET_FORMS = (
    re.compile(rb"""(?i)secret_?access_?key["']?\s*[=:]\s*["']?([A-Za-z0-9+/]{40})(?![A-Za-z0-9+/])"""),
    re.compile(rb"(AGE-SECRET-KEY-[A-Z0-9-]{50,})"),
    # The first lines of an OpenSSH key are the same in all keys, or public.
    re.compile(rb"BEGIN OPENSSH PRIVATE KEY-----\n(?:.+\n){3}(.+)\n"),
    re.compile(rb"BEGIN (?:EC |RSA )?PRIVATE KEY-----\n(.{64})\n"),
)


def read_tree(folder: Path) -> dict[str, bytes]:
    """Return the regular files below a folder, by their relative paths."""
    found = {}
    for path in folder.rglob("*"):
        try:
            if path.is_file() and not path.is_symlink():
                found[str(path.relative_to(folder))] = path.read_bytes()
        except FileNotFoundError:  # a running service has replaced it
            continue
    return found


def read_installation_secrets(data: Path) -> set[bytes]:
    """Return the secrets of a data directory that no form gives away: root secrets, and stored access keys."""
    access_keys = {key.secret for identity in read_identity_store(data).identities for key in identity.keys}
    root_secrets = {path.read_bytes() for path in data.glob("module-*/root-slot-*")}
    return {secret for secret in access_keys | root_secrets if any(secret)}


def recognize_secrets(contents: Iterable[bytes]) -> set[bytes]:
    """Return the secret access keys, recovery keys and private keys that their form gives away."""
    return {secret for content in contents for form in _SECRET_FORMS for secret in form.findall(content)}


def list_guarded(files: Iterable[str]) -> list[str]:
    """Return patterns for what a reader is told to guard in a working directory with these files."""
    data_directories = [f"{name.partition('/')[0]}/*" for name in files if name.endswith("/installation.toml")]
    return [*GUARDED_FILES, *data_directories]


def list_staged_by_git(files: Mapping[str, bytes]) -> list[str]:
    """Return those of these files that ``git add -A`` stages if they are at the top of a checkout."""
    with TemporaryDirectory() as directory:
        for name, content in files.items():
            path = Path(directory, name)
            path.parent.mkdir(parents=True, exist_ok=True)
            path.write_bytes(content if path.name == ".gitignore" else b"")
        subprocess.run(["git", "init", "--quiet", directory], check=True)
        listing = ["git", "ls-files", "-z", "--others", "--exclude-per-directory=.gitignore"]
        staged = subprocess.check_output([*listing, f"--exclude-from={CHECKOUT_IGNORE_FILE}"], cwd=directory, text=True)
    return staged.split("\0")[:-1]


def require_no_stray_secrets(
    files: Mapping[str, bytes],
    outputs: Mapping[str, str | bytes],
    *,
    guarded: Iterable[str],
    known: Iterable[bytes] = (),
    is_checkout: bool = True,
) -> None:
    """Fail if an output, a file that is not guarded, or a file that git would stage has a secret.

    ``files`` is a working directory, and ``guarded`` has shell patterns for its paths. ``outputs`` has what commands
    have printed or logged. ``known`` adds the secrets that have no recognizable form, such as passphrases. Each secret
    is also searched in hexadecimal and in Base64.
    """
    printed = {name: text.encode() if isinstance(text, str) else text for name, text in outputs.items()}
    secrets = recognize_secrets([*files.values(), *printed.values()]) | set(known)
    assert secrets, "the run has made no secret, so the search would prove nothing"
    spellings = [text for secret in secrets for text in (secret, secret.hex().encode(), base64.b64encode(secret))]

    def list_holders(places: Mapping[str, bytes]) -> list[str]:
        return [name for name, content in places.items() if any(text in content for text in spellings)]

    holders, patterns = list_holders(files), list(guarded)
    stray = [f"printed: {name}" for name in list_holders(printed)]
    stray += [f"not guarded: {name}" for name in holders if not any(fnmatch(name, pattern) for pattern in patterns)]
    if is_checkout:
        stray += [f"staged by git: {name}" for name in list_staged_by_git(files) if name in holders]
    assert not stray, "\n".join(["secrets lie around", *stray])


class Traces:
    """What a guide's test leaves on its machines. The code that runs the guide's commands fills and searches it."""

    def __init__(self) -> None:
        self.outputs: dict[str, str | bytes] = {}
        """What was printed and logged."""
        self.homes: list[dict[str, bytes]] = []
        """The files of each working directory."""
        self.secrets: set[bytes] = set()

    def add_output(self, command: str, printed: str) -> None:
        """Keep what a command has printed, unless printing a secret is its job."""
        if PRINTS_A_SECRET.search(command):
            self.secrets |= recognize_secrets([printed.encode()])
        else:
            self.outputs[f"command {len(self.outputs)}: {command}"] = printed

    def learn_secrets(self, services: Path) -> None:
        """Note the private keys and root secrets of the services whose directories are below this one."""
        for path in (*services.rglob("*_key"), *services.rglob("root-slot-*")):
            with suppress(FileNotFoundError, IsADirectoryError):  # a running service may have replaced it
                content = path.read_bytes()
                is_root_secret = path.name.startswith("root-slot-") and any(content)
                self.secrets |= {content} if is_root_secret else recognize_secrets([content])

    def search(self, *, is_checkout: bool) -> None:
        """Fail if a secret of any machine lies around on any machine. A test that made no secret passes."""
        secrets = self.secrets.union(*(recognize_secrets(files.values()) for files in self.homes))
        if secrets:
            for files in self.homes or [{}]:
                guarded = [*list_guarded(files), *_GUARDED_IN_PRODUCTION]
                require_no_stray_secrets(files, self.outputs, guarded=guarded, known=secrets, is_checkout=is_checkout)
