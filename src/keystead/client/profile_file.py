"""The file that ``keystead access grant`` writes: an AWS configuration file with one complete profile."""

import configparser
import re
from base64 import b64decode, b64encode
from collections.abc import Mapping
from pathlib import Path
from typing import Final

import msgspec

from keystead.client.login.http_requests import is_valid_url
from keystead.errors import FormatError

PROFILE_NAME_PATTERN: Final = re.compile(r"[\w+=,.@-]{1,64}", re.ASCII)
_VALUE_PATTERN: Final = re.compile(r"[!-~]+")
_SERVICE_PATTERN: Final = re.compile(r"\s*endpoint_url\s*=\s*(\S+)\s*")
_MAX_LINES: Final = 1_000
_INNER_SPACES_PATTERN: Final = re.compile(r"(?<=\S)[^\S\n]{8,}")
_CERTIFICATES_SETTING: Final = "keystead_ca_certificates"
"""AWS clients ignore this setting. It takes the certificates to another computer, where ``ca_bundle`` names no file."""


class Profile(msgspec.Struct, frozen=True, kw_only=True):
    """Everything that a client needs to reach Keystead. ``repr`` omits the secret."""

    name: str
    region: str
    endpoint: str
    services: Mapping[str, str]
    """The URLs of the AWS services that ``endpoint`` does not serve, such as ``sts``."""
    certificates: bytes
    """The certificate authorities to trust, as PEM; empty for the public ones."""
    access_key_id: str = ""
    secret_access_key: str = ""

    def __repr__(self) -> str:
        return f"Profile({self.name})"


def format_profile_file(profile: Profile, ca_bundle: Path) -> str:
    """Return a file that works as ``AWS_CONFIG_FILE``, and that ``parse_profile_file`` reads."""
    extra = format_access_key(profile)
    if profile.certificates:
        extra += f"{_CERTIFICATES_SETTING} = {b64encode(profile.certificates).decode()}\n"
    return format_configuration(profile, ca_bundle, extra)


def format_access_key(profile: Profile) -> str:
    """Return the settings that belong in the AWS credentials file."""
    return f"aws_access_key_id = {profile.access_key_id}\naws_secret_access_key = {profile.secret_access_key}\n"


def format_configuration(profile: Profile, ca_bundle: Path, extra: str = "") -> str:
    """Return the sections for the AWS configuration file, with the lines ``extra`` in the profile's section."""
    # The endpoint applies to all services, so that no client sends this profile's requests to AWS.
    text = f"[profile {profile.name}]\nregion = {profile.region}\nendpoint_url = {profile.endpoint}\n{extra}"
    if profile.certificates:
        text += f"ca_bundle = {ca_bundle}\n"
    if profile.services:
        text += f"services = keystead-{profile.name}\n\n[services keystead-{profile.name}]\n"
        text += "".join(f"{service} =\n  endpoint_url = {url}\n" for service, url in profile.services.items())
    return text


def parse_profile_file(text: str) -> Profile:
    """Return the profile in a file; raises FormatError.

    Only the settings that Keystead writes are read. The file comes from someone else, and a setting such as
    ``credential_process`` would run that person's command.
    """
    # configparser takes quadratic time for invalid lines, and for spaces within a line.
    if text.count("\n") > _MAX_LINES:
        raise FormatError(f"it has more than {_MAX_LINES} lines")
    text = _INNER_SPACES_PATTERN.sub(" ", text)
    parser = configparser.RawConfigParser()
    try:
        parser.read_string(text)
        (section,) = (name for name in parser.sections() if name.startswith("profile "))
        settings = parser[section]
        services = parser[f"services {settings['services']}"] if "services" in settings else {}
    except configparser.Error, KeyError, ValueError:  # their messages can quote the secret
        raise FormatError("it does not contain exactly one complete profile") from None
    try:
        certificates = b64decode(settings.get(_CERTIFICATES_SETTING, ""), validate=True)
    except ValueError:
        raise FormatError(f"its {_CERTIFICATES_SETTING} is not in Base64") from None
    return Profile(
        name=_read_field("name", section.removeprefix("profile "), PROFILE_NAME_PATTERN),
        region=_read_field("region", settings.get("region")),
        endpoint=_read_field("endpoint_url", settings.get("endpoint_url")),
        services={
            name: _read_field(f"endpoint_url of {name}", services[name], _SERVICE_PATTERN)
            for name in ("sts", "iam", "s3")
            if name in services
        },
        certificates=certificates,
        access_key_id=_read_field("aws_access_key_id", settings.get("aws_access_key_id")),
        secret_access_key=_read_field("aws_secret_access_key", settings.get("aws_secret_access_key")),
    )


def _read_field(name: str, text: str | None, pattern: re.Pattern[str] = _VALUE_PATTERN) -> str:
    """Return the pattern's group, or else the whole text; raises FormatError, which does not quote the text."""
    match = pattern.fullmatch(text or "")
    if match is None:
        raise FormatError(f"its {name} is missing or malformed")
    value = match[pattern.groups]
    if name.startswith("endpoint_url") and not is_valid_url(value):
        raise FormatError(f"its {name} has no valid host and port")
    return value
