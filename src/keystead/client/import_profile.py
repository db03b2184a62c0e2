"""``keystead access import``: adds a profile from ``keystead access grant`` to this user's AWS configuration."""

import re
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Final

from msgspec.structs import replace

from keystead import errors
from keystead.client import aws_files, profile_file
from keystead.client.connection import create_client
from keystead.client.kms_client import CallerIdentity, KmsClient, build_credentials
from keystead.client.login.http_requests import require_secure_url
from keystead.client.profile_overrides import warn_of_overrides
from keystead.client.streams import read_file
from keystead.core.text import decode_text
from keystead.host.client_options import ConnectionOptions
from keystead.host.output_file import create_output_file
from keystead.host.terminal import ExitStatus
from keystead.output.result import Remark, Result
from keystead.primitives import presence

_DIRECTORY_MODE: Final = 0o700
_SECTION_START_PATTERN: Final = re.compile(r"^(?=\[)", re.MULTILINE)
_COMMENT_PATTERN: Final = re.compile(r"^(?:\[[^]\n]*\])?[ \t]*([#;].*)", re.MULTILINE)
"""A line that is a comment, or a comment after a heading."""


def import_profile(file: Path, name: str | None, *, force: bool) -> Result:
    """Check that the profile in a file works, install it, and check it again; raises OperatorError."""
    profile = _read_profile(file, name)
    config = aws_files.locate_config_file().resolve()
    credentials = aws_files.locate_credentials_file().resolve()
    if file.resolve() == config:
        raise errors.UsageError(f"cannot import {file} into itself", "first run: unset AWS_CONFIG_FILE")
    ca_bundle = config.with_name(f"keystead-{profile.name}-ca.pem")
    headings = {profile.name, f"profile {profile.name}", f"services keystead-{profile.name}"}
    wanted = {
        credentials: f"[{profile.name}]\n{profile_file.format_access_key(profile)}",
        config: profile_file.format_configuration(profile, ca_bundle),
    }
    before = {path: aws_files.read_settings(path) for path in wanted}
    present = {path: _list_settings(text, headings) for path, text in before.items()}
    outdated = [path for path in wanted if present[path] != _list_settings(wanted[path], headings)]
    if any(present[path] for path in outdated) and not force:
        raise errors.ForbiddenError(
            f"you already have an AWS profile named {profile.name}",
            "choose another name with --profile, or replace that profile and its access key with --force",
        )
    caller = _identify_caller(profile)
    contents = {path: _replace_sections(before[path], headings, wanted[path]) for path in outdated}
    if profile.certificates and not (presence.is_file(ca_bundle) and read_file(ca_bundle) == profile.certificates):
        contents = {ca_bundle: profile.certificates, **contents}
    for path, content in contents.items():
        _replace_file(path, content)
    problem = _try_installed_profile(profile.name, caller)
    verdict = f"imported the profile {profile.name}" if contents else f"the profile {profile.name} is already imported"
    check = (
        f"but it does not work in this shell: {problem}"
        if problem
        else f"and it works: you are {caller.arn} at {caller.endpoint}"
    )
    usage = f"use it with --profile {profile.name} or AWS_PROFILE={profile.name}, and delete the secret file {file}"
    return Result(
        report={"profile": profile.name, "principal": caller.arn, "endpoint": caller.endpoint, "problem": problem},
        changed=bool(contents),
        lines=[f"{verdict}, {check}"],
        remarks=[Remark(usage), *warn_of_overrides(profile)],
        status=ExitStatus.WAITING if problem else ExitStatus.DONE,
    )


def _list_settings(text: str, headings: set[str]) -> list[str]:
    """Return the lines of these sections of an INI file, without comments and empty lines."""
    sections = [section for section in _SECTION_START_PATTERN.split(text) if _get_heading(section) in headings]
    lines = (line.strip() for section in sections for line in section.splitlines())
    return [line for line in lines if line and not line.startswith(("#", ";"))]


def _try_installed_profile(name: str, expected: CallerIdentity) -> str:
    """Connect as a command with ``--profile`` does, and return the problem; empty if there is none."""
    try:
        client = create_client(ConnectionOptions(profile=name), user_agent="keystead")
        if (client.endpoint.rstrip("/"), client.region) != (expected.endpoint.rstrip("/"), expected.region):
            return f"its requests would go to {client.endpoint} in {client.region}"
        caller = client.get_caller_identity()
    except errors.OperatorError as error:
        return str(error)
    return "" if caller.arn == expected.arn else f"you would act as {caller.arn}"


def _read_profile(file: Path, name: str | None) -> profile_file.Profile:
    if name is not None and not profile_file.PROFILE_NAME_PATTERN.fullmatch(name):
        raise errors.UsageError(f"{name!r} cannot be the name of a profile", "use up to 64 letters, digits or '-'")
    try:
        profile = profile_file.parse_profile_file(_read_text(file))
    except errors.FormatError as error:
        raise errors.ForbiddenError(
            f"cannot import {file}: {error}", "use a file that keystead access grant wrote"
        ) from None
    # The file's author would otherwise choose where all of this user's AWS clients send their requests.
    if profile.name == "default" and name is None:
        raise errors.ForbiddenError(f"{file} would become your default profile", "choose a name with --profile")
    for url in profile.services.values():
        require_secure_url(url)
    return replace(profile, name=name or profile.name)


def _identify_caller(profile: profile_file.Profile) -> CallerIdentity:
    with TemporaryDirectory() as directory:
        ca_bundle = Path(directory) / "ca.pem"
        ca_bundle.write_bytes(profile.certificates)
        client = KmsClient(
            profile.endpoint,
            profile.region,
            build_credentials(profile.access_key_id, profile.secret_access_key),
            signature_version="v4",
            ca_bundle=str(ca_bundle) if profile.certificates else None,
            user_agent="keystead",
        )
        return client.get_caller_identity()


def _read_text(path: Path) -> str:
    try:
        return decode_text(read_file(path))
    except errors.FormatError:
        raise errors.ForbiddenError(f"cannot read {path} as text", "save the file as UTF-8") from None


def _replace_sections(text: str, headings: set[str], new: str) -> bytes:
    """Return an INI file with ``new`` in place of these sections, or else at its end. All comments stay."""
    parts = []
    for section in _SECTION_START_PATTERN.split(text):
        if _get_heading(section) in headings:
            parts += [new, *(f"{comment}\n" for comment in _COMMENT_PATTERN.findall(section))]
            if new and section.endswith("\n\n"):
                parts.append("\n")
            new = ""
        else:
            parts.append(section)
    if new:
        return aws_files.encode_settings(f"{text.rstrip()}\n\n{new}".lstrip("\n"))
    return aws_files.encode_settings("".join(parts))


def _get_heading(section: str) -> str:
    if not section.startswith("["):
        return ""
    return " ".join(word.strip("\"'") for word in section[1:].partition("]")[0].split())


def _replace_file(path: Path, content: bytes) -> None:
    path.parent.mkdir(_DIRECTORY_MODE, parents=True, exist_ok=True)
    with create_output_file(path, overwrite=True, advice="") as file:
        file.write(content)
