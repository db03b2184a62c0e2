"""The console transcripts in README, tutorial and guides work as printed, in the installation that each page names."""

import json
import re
import shlex
import shutil
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing
from operator import methodcaller
from pathlib import Path

import pytest
from cryptography import x509

from tests.acceptance.guides.transcripts import (
    BLOCK,
    read_declared_options,
    read_transcript_steps,
    run_in_one_shell,
    run_transcript,
    start_as_declared,
)
from tests.acceptance.service import REPOSITORY, Service, change_settings, running_keystead
from tests.certificates import create_localhost_certificate
from tests.forking.programs import (
    get_keystead_directory,
)
from tests.simulators.https_proxy import run_https_proxy
from tests.simulators.identity_provider import IdentityProvider
from tests.simulators.web_tokens import make_key_set, make_signed_token

pytestmark = [pytest.mark.slow, pytest.mark.timeout(300)]  # a page has up to thirty commands

README = "README.md"
TUTORIAL = "docs/tutorial/first-five-minutes.md"
KEY_PAGES = (
    "docs/how-to/sign-files.md",
    "docs/how-to/give-access.md",
    "docs/how-to/who-used-a-key.md",
    "docs/how-to/clients.md",
    "docs/how-to/own-operations.md",
    "docs/how-to/keys-with-signers.md",
    "docs/how-to/shred-a-key.md",
    "docs/how-to/suspend-a-key.md",
    "docs/how-to/audit-trail.md",
    "docs/how-to/assume-a-role.md",
    "docs/how-to/identity-service.md",
)
"""Pages that work whatever other pages have done before, so that those with the same start command can share it."""
SERVICE_PAGES = (
    "docs/how-to/multiple-regions.md",
    "docs/how-to/users-and-roles.md",
    "docs/how-to/operators-and-quorums.md",
    "docs/how-to/placement.md",
    "docs/how-to/rotate-domain-keys.md",
    "docs/how-to/add-and-remove-modules.md",
    "docs/how-to/disaster-recovery.md",
    "docs/how-to/keep-root-secrets-in-memory.md",
)
"""Pages that change the domain, or show everything in a new service."""
SOAK_PAGES = ("docs/how-to/audit-trail.md", "docs/how-to/users-and-roles.md")
"""The slowest pages. Other acceptance tests also verify audit trails and manage users."""
ERASURE_HEADING = "Get a receipt"
"""This section drops a domain key, so it cannot share an installation."""
BACKUP_REFERENCE = "docs/reference/backups.md"
SEPARATELY_TESTED_PAGES = (
    "docs/how-to/back-up-and-restore.md",
    "docs/how-to/encrypt-files.md",
    "docs/how-to/key-per-tenant.md",
    "docs/how-to/kmip.md",
    "docs/how-to/prove-an-erasure.md",
    "docs/how-to/restore.md",
    "docs/how-to/routine.md",
    "docs/how-to/store-objects.md",
    "docs/how-to/upgrade.md",
    "docs/how-to/web-identity.md",
)


def parametrize_pages(pages: tuple[str, ...]) -> pytest.MarkDecorator:
    """Run a test once for each page, and leave the slowest pages to ``make soak``."""
    cases = [pytest.param(page, marks=[pytest.mark.soak] if page in SOAK_PAGES else []) for page in pages]
    return pytest.mark.parametrize("document", cases)


@pytest.fixture
def folder(tmp_path: Path) -> Path:
    """Return a folder that has what the transcripts use of a checkout."""
    programs = tmp_path / ".venv" / "bin"
    programs.mkdir(parents=True)
    for name, program in (("keystead", get_keystead_directory() / "keystead"), ("python", sys.executable)):
        (programs / name).write_text(f'#!/bin/sh\nexec {shlex.quote(str(program))} "$@"\n')
        (programs / name).chmod(0o700)
    shutil.copy(REPOSITORY / "SECURITY.md", tmp_path)
    return tmp_path


@pytest.fixture(scope="module")
def get_shared_installation(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Callable[[str], Service]]:
    """Return a function that starts a page's installation, unless a page with the same start command did."""
    started: dict[tuple[str, ...], Service] = {}
    with ExitStack() as stack:

        def get(document: str) -> Service:
            options = read_declared_options(document)
            if options not in started:
                started[options] = stack.enter_context(start_as_declared(document, tmp_path_factory.mktemp("pages")))
            return started[options]

        yield get


def test_every_page_with_a_transcript_is_tested() -> None:
    pages = [path for name in ("how-to", "tutorial") for path in (REPOSITORY / "docs" / name).glob("*.md")]
    with_transcripts = {str(path.relative_to(REPOSITORY)) for path in pages if BLOCK.search(path.read_text())}
    assert with_transcripts == {TUTORIAL, *KEY_PAGES, *SERVICE_PAGES, *SEPARATELY_TESTED_PAGES}


@pytest.mark.xdist_group("pages")
@parametrize_pages(KEY_PAGES)
def test_transcripts_about_keys_print_what_they_show(
    document: str, get_shared_installation: Callable[[str], Service], folder: Path
) -> None:
    (folder / "keystead-data").symlink_to(get_shared_installation(document).data)
    run_transcript(read_transcript_steps(document, without=ERASURE_HEADING), folder)


@pytest.mark.parametrize(
    ("page", "file"),
    [
        ("keys-with-signers.md", "signer.json"),
        ("suspend-a-key.md", "owner.pem"),
        ("disaster-recovery.md", "passphrase"),
    ],
)
def test_a_repeated_step_does_not_overwrite_the_only_copy_of_a_secret(page: str, file: str, tmp_path: Path) -> None:
    command = next(command for command, _ in read_transcript_steps(f"docs/how-to/{page}") if file in command)
    (tmp_path / file).write_text("the only copy")
    run_in_one_shell([f"aws() {{ :; }}; {command} || true"], tmp_path)
    assert (tmp_path / file).read_text() == "the only copy"


@pytest.mark.parametrize(
    ("page", "file"),
    [
        ("encrypt-files.md", "own.key"),
        ("encrypt-files.md", "next.key"),
        ("web-identity.md", "token"),
    ],
)
def test_a_step_writes_key_material_that_only_its_owner_can_read(page: str, file: str, tmp_path: Path) -> None:
    command = next(command for command, _ in read_transcript_steps(f"docs/how-to/{page}") if f" {file}" in command)
    run_in_one_shell([f"umask 022; openssl() {{ : > {file}; }}; kubectl() {{ :; }}; {command}"], tmp_path)
    assert (tmp_path / file).stat().st_mode & 0o777 == 0o600


@pytest.mark.xdist_group("pages")
def test_a_failed_item_does_not_shift_the_other_results_of_the_guides_batch(
    get_shared_installation: Callable[[str], Service], folder: Path
) -> None:
    """The AWS CLI leaves missing values out of a list, so one item's ciphertext could pass for another's."""
    document = "docs/how-to/own-operations.md"
    (folder / "keystead-data").symlink_to(get_shared_installation(document).data)
    steps = read_transcript_steps(document)
    written = next(index for index, (command, _) in enumerate(steps) if command.endswith("> cards.json"))
    decrypted = [shown for _, shown in steps].index(["5500000000000004"])
    items = [
        {"Plaintext": "first", "KeyId": "alias/missing"},
        {"Plaintext": "5500000000000004", "EncryptionContext": {"customer": "2"}},
        {"Plaintext": "third"},
    ]
    (folder / "cards.json").write_text(json.dumps(items))
    run_transcript([*steps[:written], *steps[written + 1 : decrypted + 1]], folder)


@pytest.mark.xdist_group("storage")
def test_transcripts_about_objects_print_what_they_show(storage: Service, folder: Path) -> None:
    """With the AWS CLI, rclone and s3cmd."""
    assert read_declared_options("docs/how-to/store-objects.md") == ("--storage",), "as the fixture was started"
    (folder / "keystead-data").symlink_to(storage.data)
    run_transcript(read_transcript_steps("docs/how-to/store-objects.md"), folder)


KUBECTL = """\
#!/bin/sh
case "$*" in
    "get --raw /openid/v1/jwks") cat keys ;;
    "get --raw /.well-known/openid-configuration") echo '{"issuer":"https://a.example","jwks_uri":"https://b"}' ;;
    "create token payments --namespace shop --audience https://keys.example.com") cat pod ;;
    *) exit 1 ;;
esac
"""
"""Answers as a cluster does."""


def test_transcripts_about_tokens_print_what_they_show(folder: Path, tmp_path_factory: pytest.TempPathFactory) -> None:
    """With stand-ins for a cluster and for GitHub. Then a build job assumes the role that the page makes for it."""
    now, github, page = int(time.time()), "token.actions.githubusercontent.com", "docs/how-to/web-identity.md"
    (folder / "bin").mkdir()
    (folder / "bin" / "kubectl").write_text(KUBECTL)
    (folder / "bin" / "kubectl").chmod(0o700)
    (folder / "keys").write_text(json.dumps(make_key_set()))
    for name, issuer, subject in (
        ("pod", "https://a.example", "system:serviceaccount:shop:payments"),
        ("job", f"https://{github}", "repo:acme@1234/app@5678:ref:refs/heads/main"),
    ):
        claims = {"iss": issuer, "aud": ["https://keys.example.com"], "sub": subject, "iat": now, "exp": now + 3600}
        (folder / name).write_text(make_signed_token(claims))
    declared = re.findall(r"^    keystead up (.*)$", (REPOSITORY / page).read_text(), re.MULTILINE)[0].split()
    certificate = create_localhost_certificate(tmp_path_factory.mktemp("provider"), x509.DNSName(github))
    with ExitStack() as stack:
        provider = stack.enter_context(closing(IdentityProvider(certificate)))
        provider.url = f"https://{github}"
        # The proxy leads every connection to the stand-in, so the fetcher never contacts GitHub.
        proxy, _ = stack.enter_context(run_https_proxy(provider.port))
        network = {"https_proxy": proxy, "no_proxy": "localhost,127.0.0.1", "SSL_CERT_FILE": str(certificate[0])}
        stack.enter_context(
            running_keystead(folder / "keystead-data", *declared, "--identity-port", "0", environment=network)
        )
        run_transcript(read_transcript_steps(page), folder)
        role = "AWS_ROLE_ARN=arn:aws:iam::000000000000:role/deploy AWS_WEB_IDENTITY_TOKEN_FILE=job"
        commands = [
            'eval "$(keystead env)"; unset AWS_ACCESS_KEY_ID AWS_SECRET_ACCESS_KEY',
            f"{role} aws sts get-caller-identity --query Arn --output text",
        ]
        assert "assumed-role/deploy/" in run_in_one_shell(commands, folder)[-1][0]


@parametrize_pages(SERVICE_PAGES)
def test_transcripts_about_the_service_print_what_they_show(document: str, folder: Path) -> None:
    """In a new service."""
    with start_as_declared(document, folder):
        run_transcript(read_transcript_steps(document), folder)


def read_backup_steps(page: str, target: Path, **headings: str) -> list[tuple[str, list[str]]]:
    """Return the transcripts of a page about backups, for another target."""
    steps = read_transcript_steps(page, **headings)
    relocate = methodcaller("replace", "/mnt/backup", str(target))
    return [(relocate(command), list(map(relocate, shown))) for command, shown in steps]


def test_the_guide_to_backups_ends_with_a_passing_check(folder: Path, other_disk: Path) -> None:
    page = "docs/how-to/back-up-and-restore.md"
    with start_as_declared(page, folder):
        run_transcript(read_backup_steps(page, other_disk), folder)


@pytest.mark.xdist_group("pages")
def test_an_extra_copy_is_written_and_restored(get_shared_installation: Callable[[str], Service], folder: Path) -> None:
    (folder / "keystead-data").symlink_to(get_shared_installation(BACKUP_REFERENCE).data)
    run_transcript(read_transcript_steps(BACKUP_REFERENCE, only="Extra copies"), folder)


@pytest.mark.parametrize("has_own_key", [True, False])
def test_the_check_before_a_deletion_names_a_key_that_only_that_backup_has(folder: Path, *, has_own_key: bool) -> None:
    """The doubtful file is from a copy of the installation that has gone its own way."""
    with start_as_declared(BACKUP_REFERENCE, folder):
        setup = "mkdir backups && keystead backup setup --to backups --recovery-key recovery.key"
        copying = "keystead restore --from backups --recovery-key recovery.key --data copy"
        run_in_one_shell(["keystead key create shared", setup, copying, "keystead key create later"], folder)
    with running_keystead(folder / "copy"):
        creating = ["keystead key create own --data copy"] if has_own_key else []
        setup = "mkdir other && keystead backup setup --to other --recovery-key recovery.key --data copy"
        run_in_one_shell([*creating, setup, "cp $(ls other/*/full-*.age | tail -n 1) doubtful.age"], folder)
    steps = read_backup_steps(BACKUP_REFERENCE, Path("backups"), only="Before you delete a backup")
    if has_own_key:
        run_transcript(steps, folder)
    else:
        printed = run_in_one_shell([f"{{ {command}; }} 2>&1" for command, _ in steps], folder)[-1]
        assert printed[-1].startswith("proved: ")


def test_the_guide_to_files_works_with_an_administrators_profile(folder: Path) -> None:
    page = "docs/how-to/encrypt-files.md"
    with start_as_declared(page, folder):
        run_in_one_shell(["keystead access grant admin --job admin", "keystead access import admin.profile"], folder)
        run_transcript(read_transcript_steps(page), folder)


def test_transcripts_about_an_erasure_print_what_they_show(folder: Path) -> None:
    """From the shredding to the statement, with short waits."""
    data = folder / "keystead-data"
    with running_keystead(data):
        pass
    change_settings(data, overrides={"coordinator": {"rotation_settle": 5}})
    preparation = (
        "keystead domain request --sign-with keystead-data/operator/operator_key change-parameters --retirement 1s",
        "mkdir backups && keystead backup setup --to backups --recovery-key recovery.key",
        'eval "$(keystead env)"; keystead key create tenant',
    )
    with running_keystead(data):
        erasure = read_transcript_steps("docs/how-to/shred-a-key.md", only=ERASURE_HEADING)
        statement = read_transcript_steps("docs/how-to/prove-an-erasure.md")
        run_transcript([*((command, []) for command in preparation), *erasure, *statement], folder)


@pytest.mark.essential
def test_the_first_instructions_work(folder: Path) -> None:
    """README, the start banner and the tutorial each start in a new shell, after the same command."""
    assert read_declared_options(README) == read_declared_options(TUTORIAL)
    with start_as_declared(README, folder) as service:
        service.wait_for_line("try it in another shell")
        banner = [service.wait_for_line("").strip() for _ in range(3)]
        assert run_in_one_shell(banner, folder)[-1] == ["it works"]
        run_transcript(read_transcript_steps(README), folder)
        run_transcript(read_transcript_steps(TUTORIAL), folder)
