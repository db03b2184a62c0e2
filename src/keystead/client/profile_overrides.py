"""Warns of settings that AWS clients prefer to the profile that a command has just recommended."""

import configparser
import os
from contextlib import suppress

from keystead.client import aws_files
from keystead.client.profile_file import Profile
from keystead.errors import OperatorError
from keystead.host.terminal import print_message


def warn_of_overrides(profile: Profile) -> None:
    """Say what would win over ``AWS_PROFILE`` in this shell, and how to remove it."""
    if credentials := _list_set_variables("AWS_ACCESS_KEY_ID", "AWS_WEB_IDENTITY_TOKEN_FILE"):
        credentials += _list_set_variables("AWS_SECRET_ACCESS_KEY", "AWS_SESSION_TOKEN", "AWS_ROLE_ARN")
        print_message(
            f"warning: the credentials in this shell win over AWS_PROFILE, so you would not act as {profile.name}",
            f"first run: unset {' '.join(credentials)}",
        )
    expected = {
        "AWS_DEFAULT_PROFILE": profile.name,
        **dict.fromkeys(("AWS_REGION", "AWS_DEFAULT_REGION"), profile.region),
        **dict.fromkeys(("AWS_ENDPOINT_URL", "AWS_ENDPOINT_URL_KMS"), profile.endpoint),
    }
    if settings := [name for name in _list_set_variables(*expected) if os.environ[name] != expected[name]]:
        print_message("warning: settings in this shell override the profile", f"first run: unset {' '.join(settings)}")
    if _read_installed_access_key(profile.name) not in {None, profile.access_key_id}:
        print_message(
            f"warning: {aws_files.locate_credentials_file()} has another access key for {profile.name}, which wins",
            "to replace it, import the new profile with --force",
        )


def _list_set_variables(*names: str) -> list[str]:
    return [name for name in names if os.environ.get(name)]


def _read_installed_access_key(name: str) -> str | None:
    parser = configparser.RawConfigParser(strict=False)
    with suppress(configparser.Error, OperatorError, OSError, RuntimeError):  # a service's user may have no home
        parser.read_string(aws_files.read_settings(aws_files.locate_credentials_file()))
    return parser.get(name, "aws_access_key_id", fallback=None)
