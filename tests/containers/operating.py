"""Procedures of the container guide that several tests use."""

from tests.containers.engine import Engine
from tests.hosts import pages

PAGE = "containers.md"
CD_COMMAND = "cd checkout/deploy/container"
DECRYPT_COMMAND = "aws kms decrypt --ciphertext-blob fileb://sealed --query Plaintext --output text"
ENDPOINT = "--endpoint-url https://localhost:7600"


def read_commands(heading: str, page: str = PAGE) -> list[str]:
    script = "\n".join(pages.read_commands(page, heading)).replace("confirm-clock", "confirm-clock --yes")
    return script.replace("/mnt/backup", '"$HOME/backups"').splitlines()


def type_section(engine: Engine, page: str, heading: str) -> str:
    return engine.type(CD_COMMAND, *read_commands(heading, page))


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
