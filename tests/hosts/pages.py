"""Extracts from the documentation the commands that operators are told to type."""

import re
import textwrap
from pathlib import Path

from tests.acceptance.service import REPOSITORY

KUBERNETES = "kubernetes*.md disaster-recovery.md"
"""All guides with steps for Kubernetes, which share no heading and can be read as one page."""
OLDER_VERSIONS = "docs/reference/breaking-changes.md"
_HEADING = re.compile(r"^#+ (.*)$", re.MULTILINE)
_FENCED_BLOCK = re.compile(r"^```(\w*)\n(.*?)^```\n", re.MULTILINE | re.DOTALL)
_INDENTED_BLOCK = re.compile(r"(?<=\n\n)(?: {4,}\S.*\n)+")
_LINE_CONTINUATION = re.compile(r" *\\\n *")


def list_files(page: str) -> list[Path]:
    """Return the files of a page. Without a directory, it is one or more patterns for how-to guides."""
    if "/" in page:
        return [REPOSITORY / page]
    return [path for pattern in page.split() for path in sorted(REPOSITORY.glob(f"docs/how-to/{pattern}"))]


def read_section(page: str, heading: str) -> str:
    """Return a page's text from a heading to the next one."""
    text = "\n".join(path.read_text() for path in list_files(page))
    _, *parts = _HEADING.split(text)
    return dict(zip(parts[::2], parts[1::2], strict=True))[heading]


BACKUP_COMMAND = (
    "keystead backup keygen --recovery-key recovery.key --output copy.keys"
    " && keystead backup --to copy.age --encrypt-with copy.keys"
)
"""Takes an extra copy of a host under systemd that has no recovery key."""
BACKUP_FILES = ("copy.age", "recovery.key")
"""What a restore of that copy needs."""


def read_blocks(page: str, heading: str) -> list[str]:
    """Return the indented blocks of a section."""
    return list(map(textwrap.dedent, _INDENTED_BLOCK.findall(_FENCED_BLOCK.sub("", read_section(page, heading)))))


def read_commands(page: str, heading: str) -> list[str]:
    """Return the commands in the indented blocks of a section, each on one line."""
    return [line for block in read_blocks(page, heading) for line in _LINE_CONTINUATION.sub(" ", block).splitlines()]


def find_commands(page: str, heading: str, *texts: str) -> list[str]:
    """Return, for each text, the first command of a section that contains it."""
    commands = read_commands(page, heading)
    found = []
    for text in texts:
        matching = [command for command in commands if text in command]
        assert matching, f"{heading!r} in {page} no longer has {text!r}"
        found.append(matching[0])
    return found


def read_listings(page: str, heading: str, language: str) -> list[str]:
    """Return the fenced code blocks of a section that have a given language."""
    return [text for named, text in _FENCED_BLOCK.findall(read_section(page, heading)) if named == language]


def find_inline_code(page: str, heading: str, beginning: str) -> str:
    """Return the first inline code of a section that has a given beginning."""
    found = re.search(rf"`({re.escape(beginning)}[^`]*)`", read_section(page, heading))
    assert found, f"{page} no longer has {beginning!r}"
    return " ".join(found[1].split())


def substitute(command: str, values: dict[str, str]) -> str:
    """Replace a page's example values in a command, which must contain all of them."""
    for written, value in values.items():
        assert written in command, f"the page no longer has {written!r} in: {command}"
        command = command.replace(written, value)
    return command


def read_upgrade_commands(heading: str) -> list[str]:
    """Return the commands of a section of the upgrade guide. ``upgrade status`` may exit with 6."""
    commands = read_commands("upgrade.md", heading)
    return [f"({command} || test $? = 6)" if "upgrade status" in command else command for command in commands]


def read_upgrade_script() -> str:
    """Return the commands that back up and upgrade one host under systemd, up to the one that finishes."""
    backup = find_inline_code("upgrade.md", "Upgrade and downgrade", "keystead backup now")
    return "\n".join([backup, *read_upgrade_commands("Under systemd")])


def agree_to_finish(command: str) -> str:
    """Let ``restore --finish`` take over, and leave the clock to the next command of its page."""
    return f"({command} --take-over || test $? = 6)" if "restore --finish" in command else command


def read_backup_setup() -> str:
    """Return the command that sets up automatic backups to a directory."""
    return read_listings("back-up-and-restore.md", "Set up", "console")[0].splitlines()[0].removeprefix("$ ")


def read_restore_script() -> str:
    """Return the commands that restore a production host from a directory, with the option that agrees for scripts."""
    heading = "Restore a production host"
    restore, start = find_commands("restore.md", heading, "/mnt/backup", "keystead init")
    return f"{restore}\n{start} {find_inline_code('restore.md', heading, '--take-over')}"
