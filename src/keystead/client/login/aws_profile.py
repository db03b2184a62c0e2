"""Finds the ``ca_bundle`` of the AWS profile on whose behalf ``keystead login`` runs."""

import configparser
import os

from keystead.client import aws_files
from keystead.errors import OperatorError


def find_ca_bundle(role: str) -> str:
    """Return the path in the profile's ``ca_bundle``; empty if there is none, or the configuration is unreadable.

    AWS clients do not tell a credential process which profile they use. So this looks at the profiles whose
    ``credential_process`` names the role, preferring the one in ``AWS_PROFILE``. If no profile names the role, it uses
    ``AWS_PROFILE`` or the default profile.
    """
    profiles = configparser.RawConfigParser(strict=False)
    try:
        profiles.read_string(aws_files.read_settings(aws_files.locate_config_file()))
    except OSError, OperatorError, configparser.Error:
        return ""
    selected = os.environ.get("AWS_PROFILE") or "default"
    sections = [name for name in profiles.sections() if name.split() in (["profile", selected], [selected])]
    of_role = [
        name
        for name in (*sections, *profiles.sections())
        if role in [word.strip("\"'") for word in profiles[name].get("credential_process", "").split()]
    ]
    bundles = [profiles[name].get("ca_bundle", "") for name in of_role or sections]
    return os.path.expanduser(next(filter(None, bundles), ""))  # noqa: PTH111 - a Path cannot be empty
