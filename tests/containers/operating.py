"""Procedures of the container guide that several tests use."""

import json
import resource
from collections.abc import Iterable
from pathlib import Path

from tests.acceptance.probes import wait_until
from tests.containers.engine import Engine
from tests.hosts import pages
from tests.hosts.machines import can_lock_memory
from tests.secret_search import read_tree, require_no_stray_secrets

PAGE = "containers.md"
CD_COMMAND = f"cd checkout && {pages.read_commands(PAGE, 'Containers')[0]}"
"""Also puts the script ``keystead`` on the path."""
DECRYPT_COMMAND = "aws kms decrypt --ciphertext-blob fileb://sealed --query Plaintext --output text"
ENDPOINT = "--endpoint-url https://localhost:7600"


def fit_memory_limit(checkout: Path) -> None:
    """Let the containers of a checkout start on a machine on which even root cannot lift the limit."""
    if not can_lock_memory():
        _, allowed = resource.getrlimit(resource.RLIMIT_MEMLOCK)
        for compose in (checkout / "deploy" / "container").glob("compose*.yaml"):
            compose.write_text(pages.substitute(compose.read_text(), {"memlock: -1": f"memlock: {allowed}"}))


def mount_disks(engine: Engine) -> None:
    """Mount a file system for the backups, and one for the audit archive."""
    for name in ("backup", "archive"):
        disk = f"~/disks/{name}"
        engine.type(f"mkdir -p ~/disks /mnt/{name}", f"truncate --size=256M {disk}", f"mkfs.ext4 -q {disk}")
        engine.type(f"mount -o loop {disk} /mnt/{name}")


def read_next_steps(engine: Engine, *options: str) -> dict[str, str]:
    """Return the next step of each finding by its code."""
    status = engine.attempt(CD_COMMAND, " ".join(("keystead status --json", *options)))
    return {finding["code"]: finding["next_step"] for finding in json.loads(status.stdout)["findings"]}


def read_commands(heading: str, page: str = PAGE) -> list[str]:
    """Return the commands of a section, with the options by which a script answers their questions."""
    script = "\n".join(pages.read_commands(page, heading)).replace("confirm-clock", "confirm-clock --yes")
    return script.replace("keystead init ", "keystead init --take-over ").splitlines()


def type_section(engine: Engine, page: str, heading: str) -> str:
    return engine.type(CD_COMMAND, *read_commands(heading, page))


def set_up_backups(engine: Engine) -> str:
    mount_disks(engine)
    return type_section(engine, PAGE, "Back up")


def pass_check(engine: Engine) -> None:
    """Do what the check needs besides backups. The shell's directory gets ``operator_key``."""
    type_section(engine, PAGE, "Archive the audit trails")
    digest = engine.type(CD_COMMAND, "mv operator/operator_key .", "sha256sum operator_key").split()[0]
    *preparing, checking = (line.replace("DIGEST", digest) for line in read_commands("Pass the status check"))
    engine.type(CD_COMMAND, "mv recovery.key ~/disks/safe.key", "docker compose up --detach --wait", *preparing)
    wait_until(lambda: engine.attempt(CD_COMMAND, checking).returncode == 0)


def require_only_guarded_secrets(engine: Engine, *guarded: str, known: Iterable[bytes] = ()) -> None:
    """Search what was printed and logged, the checkout, the home directory and the disks."""
    directory = Path(engine.type(CD_COMMAND, "pwd"))
    engine.type("mkdir ~/disks/copy", "cp --recursive /mnt/* ~/disks/copy")
    home = read_tree(Path(engine.type("echo ~/disks/copy"))) | read_tree(Path(engine.type("echo ~/.aws")))
    engine.type(CD_COMMAND, "docker compose --profile '*' logs")
    root_secrets = {path.read_bytes() for path in directory.glob("saved-*/keystead/module-*/root-slot-*")}
    assert root_secrets
    require_no_stray_secrets(
        {f"deploy/container/{name}": content for name, content in read_tree(directory).items()},
        {**home, **{f"command {number}": text for number, text in enumerate(engine.transcript)}},
        guarded=[f"deploy/container/{name}" for name in ("operator/*", "recovery.key", "saved-*", *guarded)],
        known=[*filter(any, root_secrets), *known],
    )


def start(engine: Engine, checkout: str = "checkout") -> None:
    """Start the services of a checkout, and copy the client's files to that of this version."""
    entering, starting, copying, *_ = read_commands("Containers")
    engine.type(f"cd {checkout}", entering, starting)
    engine.type(CD_COMMAND, copying)


def encrypt(engine: Engine) -> None:
    """Write the file ``sealed``, with a new key."""
    *_, exporting, creating = read_commands("Containers")
    engine.type(
        CD_COMMAND,
        exporting,
        f"key=$({creating} --query KeyMetadata.KeyId --output text)",
        f"aws kms encrypt {ENDPOINT} --key-id $key --plaintext b2xk --query CiphertextBlob --output text"
        " | base64 -d > sealed",
    )


def decrypt(engine: Engine) -> str:
    return engine.type(CD_COMMAND, *pages.find_commands(PAGE, "Containers", "export"), f"{DECRYPT_COMMAND} {ENDPOINT}")
