"""``keystead access import``: adds a profile from ``keystead access grant`` to this user's AWS configuration."""

import re
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Final

from msgspec.structs import replace

from keystead import errors
from keystead.client import aws_files, profile_file
from keystead.client.kms_client import CallerIdentity, KmsClient, build_credentials
from keystead.client.login.http_requests import require_secure_url
from keystead.client.output_file import create_output_file
from keystead.client.streams import read_file
from keystead.core.text import decode_text
from keystead.host.terminal import ExitStatus, print_json, print_message

_DIRECTORY_MODE: Final = 0o700
_SECTION_START_PATTERN: Final = re.compile(r"^(?=\[)", re.MULTILINE)


def import_profile(file: Path, name: str | None, *, force: bool, as_json: bool) -> int:
    """Check that the profile in a file works, and then install it; raises OperatorError."""
    profile = _read_profile(file, name)
    config = aws_files.locate_config_file().resolve()
    credentials = aws_files.locate_credentials_file().resolve()
    ca_bundle = config.with_name(f"keystead-{profile.name}-ca.pem")
    headings = {profile.name, f"profile {profile.name}", f"services keystead-{profile.name}"}
    before = {path: aws_files.read_settings(path) for path in (config, credentials)}
    kept = {path: _remove_sections(text, headings) for path, text in before.items()}
    if kept != before and not force:
        raise errors.ForbiddenError(
            f"you already have an AWS profile named {profile.name}",
            "choose another name with --profile, or replace that profile and its access key with --force",
        )
    caller = _identify_caller(profile)
    if profile.certificates:
        _replace_file(ca_bundle, profile.certificates)
    access_key = f"[{profile.name}]\n{profile_file.format_access_key(profile)}"
    _replace_file(credentials, _append_sections(kept[credentials], access_key))
    _replace_file(config, _append_sections(kept[config], profile_file.format_configuration(profile, ca_bundle)))
    if as_json:
        print_json({"profile": profile.name, "principal": caller.arn, "endpoint": caller.endpoint})
    print_message(
        f"the profile {profile.name} works: you are {caller.arn} at {caller.endpoint}",
        f"add --profile {profile.name} to commands, or set AWS_PROFILE={profile.name}",
        f"delete {file}, because it contains your secret access key",
    )
    return ExitStatus.DONE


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


def _remove_sections(text: str, headings: set[str]) -> str:
    """Return an INI file without these sections. Everything else, including comments, stays as it is."""
    sections = _SECTION_START_PATTERN.split(text)
    return "".join(section for section in sections if _get_heading(section) not in headings)


def _get_heading(section: str) -> str:
    if not section.startswith("["):
        return ""
    return " ".join(word.strip("\"'") for word in section[1:].partition("]")[0].split())


def _append_sections(text: str, sections: str) -> bytes:
    return aws_files.encode_settings(f"{text.rstrip()}\n\n{sections}".lstrip("\n"))


def _replace_file(path: Path, content: bytes) -> None:
    path.parent.mkdir(_DIRECTORY_MODE, parents=True, exist_ok=True)
    with create_output_file(path, overwrite=True, advice="") as file:
        file.write(content)
