"""Finds the settings that AWS clients prefer to the profile that a command has just recommended."""

import configparser
import os
import shlex
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import Final

from keystead.client import aws_files
from keystead.client.profile_file import Profile
from keystead.errors import OperatorError
from keystead.output.result import Remark

_ACCESS_KEY_VARIABLES: Final = ("AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_SESSION_TOKEN")


def format_switch_command(profile: Profile, file: Path) -> str:
    """Return a shell command after which AWS clients act as the profile in ``file``."""
    # The access key is always unset: the command may run in another shell, or sudo may have hidden this one's.
    overrides = dict.fromkeys([*_ACCESS_KEY_VARIABLES, *_list_credentials(), *_list_conflicting_settings(profile)])
    exports = [f"AWS_CONFIG_FILE={shlex.quote(str(file.absolute()))}", f"AWS_PROFILE={profile.name}"]
    if _has_other_installed_access_key(profile):
        exports.append(f"AWS_SHARED_CREDENTIALS_FILE={os.devnull}")
    return f"unset {' '.join(overrides)}; export {' '.join(exports)}"


def warn_of_overrides(profile: Profile) -> Iterator[Remark]:
    """Say what would win over ``AWS_PROFILE`` in this shell, and how to remove it."""
    if credentials := _list_credentials():
        yield Remark(
            f"warning: the credentials in this shell win over AWS_PROFILE, so you would not act as {profile.name}",
            [f"first run: unset {' '.join(credentials)}"],
        )
    if settings := _list_conflicting_settings(profile):
        yield Remark("warning: settings in this shell override the profile", [f"first run: unset {' '.join(settings)}"])


def warn_of_installed_access_key(profile: Profile) -> Iterator[Remark]:
    """Warn if this user's credentials file has another access key under the profile's name."""
    if _has_other_installed_access_key(profile):
        yield Remark(
            f"warning: {aws_files.locate_credentials_file()} has another access key for {profile.name}, which wins",
            ["to replace it, import the new profile with --force"],
        )


def _list_credentials() -> list[str]:
    if not _list_set_variables("AWS_ACCESS_KEY_ID", "AWS_WEB_IDENTITY_TOKEN_FILE"):
        return []
    return _list_set_variables(*_ACCESS_KEY_VARIABLES, "AWS_WEB_IDENTITY_TOKEN_FILE", "AWS_ROLE_ARN")


def _list_conflicting_settings(profile: Profile) -> list[str]:
    expected = {
        "AWS_DEFAULT_PROFILE": profile.name,
        **dict.fromkeys(("AWS_REGION", "AWS_DEFAULT_REGION"), profile.region),
        **dict.fromkeys(("AWS_ENDPOINT_URL", "AWS_ENDPOINT_URL_KMS"), profile.endpoint),
    }
    return [name for name in _list_set_variables(*expected) if os.environ[name] != expected[name]]


def _list_set_variables(*names: str) -> list[str]:
    return [name for name in names if os.environ.get(name)]


def _has_other_installed_access_key(profile: Profile) -> bool:
    parser = configparser.RawConfigParser(strict=False)
    with suppress(configparser.Error, OperatorError, OSError, RuntimeError):  # a service's user may have no home
        parser.read_string(aws_files.read_settings(aws_files.locate_credentials_file()))
    return parser.get(profile.name, "aws_access_key_id", fallback=None) not in {None, profile.access_key_id}
