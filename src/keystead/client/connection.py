"""Chooses the endpoint and the credentials of a client command, and explains the errors that the service returns.

Configured AWS credentials always win. If they do not work, the command fails: a fallback would run it with more
permissions than the user chose, and possibly in another installation. Only without any credentials does a command act
as the root user of the caller's own ``keystead up`` directory.

This module loads botocore only when it connects, because that takes long.
"""

import os
import sys
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path
from typing import TYPE_CHECKING

from keystead import errors
from keystead.client.state_advice import suggest_explanation, suggest_way_out
from keystead.host.advice import format_command
from keystead.host.client_options import ConnectionOptions
from keystead.host.defaults import DEFAULT_DATA_DIRECTORY

if TYPE_CHECKING:
    from keystead.client.kms_client import KmsClient
    from keystead.client.profile import AwsProfile


@contextmanager
def connect(options: ConnectionOptions) -> Iterator[KmsClient]:
    """Yield a KMS client, and convert any ServiceError raised in the ``with`` block into an OperatorError."""
    client = create_client(options, user_agent="keystead")
    with explain_service_errors(client):
        yield client


@contextmanager
def explain_service_errors(client: KmsClient) -> Iterator[None]:
    """Convert a ServiceError into an OperatorError that says what to do."""
    try:
        yield
    except errors.ServiceError as error:
        kind, next_step = _explain_error_code(error.code)
        if error.code in {"DisabledException", "KMSInvalidStateException"}:
            kind, next_step = errors.ForbiddenError, suggest_way_out(client, error.message or "")
        elif error.code == "AccessDeniedException":
            kind, next_step = errors.ForbiddenError, suggest_explanation(error.message or "")
        problem = f"the service rejected the request: {error}".rstrip(".")
        raise kind(problem, next_step, is_transient=kind is errors.UnreachableError) from None


def _explain_error_code(code: str) -> tuple[type[errors.OperatorError], str]:
    """Return the exception type, which sets the exit status, and the advice to print."""
    check_signer = (
        "check the credentials, this computer's clock, and the region (--region, AWS_REGION or the profile's)"
    )
    show = format_command("key", "show", "KEY")
    transient_failure = (
        errors.UnreachableError,
        (
            "check whether the change was made, and try again later. "
            f"If it keeps failing, run {format_command('status')} on the host"
        ),
    )
    by_code: Mapping[str, tuple[type[errors.OperatorError], str]] = {
        "NotFoundException": (
            errors.NotFoundError,
            (
                f"check the name and --region; {format_command('key', 'list')} shows the keys; "
                f"for a deleted key: {format_command('key', 'undelete', 'KEY')}"
            ),
        ),
        "AlreadyExistsException": (errors.ForbiddenError, "choose another name, or first remove it from its key"),
        "IncorrectKeyMaterialException": (errors.ForbiddenError, "check that the file has the material of this key"),
        "InvalidKeyUsageException": (
            errors.ForbiddenError,
            "use a key with the spec SYMMETRIC_DEFAULT to encrypt, and one with the usage SIGN_VERIFY to sign",
        ),
        "UnsupportedOperationException": (errors.ForbiddenError, f"see the key's spec and origin with {show}"),
        "LimitExceededException": (errors.ForbiddenError, "see docs/reference/resource-quotas.md"),
        "MalformedPolicyDocumentException": (errors.ForbiddenError, "correct the policy"),
        "ValidationException": (errors.ForbiddenError, "correct the value that the message names"),
        "UnrecognizedClientException": (errors.CredentialsError, check_signer),
        "InvalidSignatureException": (
            errors.CredentialsError,
            f"{check_signer}; a reverse proxy must not change the Host header",
        ),
        "ExpiredTokenException": (errors.CredentialsError, "get new credentials"),
        "ThrottlingException": (errors.UnreachableError, "try again later; see docs/reference/request-quotas.md"),
        "DependencyTimeoutException": transient_failure,
        "KMSInternalException": transient_failure,
    }
    return by_code.get(code, (errors.OperatorError, "see docs/reference/errors.md"))


def create_client(options: ConnectionOptions, *, user_agent: str) -> KmsClient:
    """Return a client with the configured credentials, or else those of the data directory; raises OperatorError."""
    from botocore.credentials import Credentials  # noqa: PLC0415 - see above

    from keystead.client.kms_client import KmsClient  # noqa: PLC0415
    from keystead.client.profile import suggest_setup  # noqa: PLC0415

    profile = read_profile(options.profile)
    ca_bundle = profile.ca_bundle
    if profile.credentials is not None:
        url, region = require_configured_endpoint(profile, options, suggest_setup())
        credentials, version = profile.credentials, profile.choose_signature_version()
    elif sys.platform != "linux":
        raise errors.NotFoundError(
            "there are no AWS credentials",
            "choose a configured --profile, or add one with keystead access import; see docs/how-to/give-access.md",
        )
    else:
        from keystead.client.local_host import read_root_credentials  # noqa: PLC0415 - needs Linux

        _require_unconfigured_profile(profile, suggest_setup())
        is_named = options.data is not None or bool(os.environ.get("KEYSTEAD_DATA"))
        local, root = read_root_credentials(choose_data_directory(options), profile.endpoint, is_named=is_named)
        url, region = local.url, options.region or profile.environment_region or local.region
        credentials, version = Credentials(root.access_key_id, root.secret_access_key), "v4"
        ca_bundle = ca_bundle or local.ca_bundle
    return KmsClient(url, region, credentials, signature_version=version, ca_bundle=ca_bundle, user_agent=user_agent)


def read_profile(name: str | None) -> AwsProfile:
    """Return the AWS configuration; raises OperatorError, also if the shell names two sets of credentials."""
    from keystead.client.profile import AwsProfile  # noqa: PLC0415 - see above

    profile = AwsProfile(name)
    if profile.overriding_variables:
        raise errors.UsageError(
            "nothing was done, because AWS_ACCESS_KEY_ID and the profile in AWS_PROFILE have different credentials",
            f"to use the profile, run: unset {' '.join(profile.overriding_variables)}",
            details=("to use the shell's access key, run: unset AWS_PROFILE AWS_DEFAULT_PROFILE",),
        )
    return profile


def require_configured_endpoint(profile: AwsProfile, options: ConnectionOptions, advice: str) -> tuple[str, str]:
    """Return the endpoint URL and region to use with an AWS profile; raises OperatorError if one is missing."""
    if profile.endpoint is None:
        raise errors.NotFoundError(
            "there are AWS credentials but no endpoint_url for Keystead, so requests would go to AWS", advice
        )
    if options.data is not None and _read_local_url(options.data) != profile.endpoint:
        raise errors.UsageError(
            f"the configured AWS credentials are for {profile.endpoint}, not for {options.data}",
            f"omit --data, or switch to that directory with {format_command('env')}",
        )
    region = options.region or profile.region
    if region is None:
        raise errors.NotFoundError("the AWS profile has no region", "specify a region with --region")
    return profile.endpoint, region


def _read_local_url(data: Path) -> str:
    if sys.platform == "linux":
        from keystead.client.local_host import read_url  # noqa: PLC0415 - needs Linux

        return read_url(data)
    raise errors.UsageError(f"--data {data} names a Keystead on this computer, which needs Linux", "omit --data")


def choose_data_directory(options: ConnectionOptions) -> Path:
    """Return the ``keystead up`` directory that the options or the environment name, or else the default one."""
    return options.data or Path(os.environ.get("KEYSTEAD_DATA") or DEFAULT_DATA_DIRECTORY)


def _require_unconfigured_profile(profile: AwsProfile, advice: str) -> None:
    """Raise NotFoundError if the user meant to configure credentials, and so must not act as the root user."""
    if profile.is_named:
        raise errors.NotFoundError("the chosen profile has no AWS credentials", advice)
    if profile.unusable_credential_setting:
        raise errors.NotFoundError(
            f"{profile.unusable_credential_setting} is set, but provides no credentials for Keystead", advice
        )
