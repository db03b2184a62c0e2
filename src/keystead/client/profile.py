"""Reads the user's AWS configuration as the AWS CLI would.

It never contacts a metadata service, and contacts AWS only for a profile that the user has named for a migration.
"""

import os
import re
import shlex
from collections.abc import Iterator, Mapping
from contextlib import closing, suppress
from typing import Any, Final
from urllib.parse import urlsplit

from botocore import UNSIGNED, exceptions
from botocore.auth import AUTH_TYPE_MAPS
from botocore.config import Config
from botocore.configprovider import ConfiguredEndpointProvider
from botocore.session import Session
from botocore.utils import is_valid_endpoint_url, is_valid_ipv6_endpoint_url

from keystead.client.http_session import HttpSession
from keystead.client.login.http_requests import is_valid_url, require_secure_url
from keystead.errors import ForbiddenError, NotFoundError
from keystead.host.advice import format_command

_INSTANCE_CREDENTIAL_PROVIDERS: Final = ("iam-role", "container-role")
"""botocore's names for the credential providers that query the metadata services of EC2 and ECS."""
_PROVIDERS_WITHOUT_PROFILES: Final = ("ec2-credentials-file", "boto-config")
_AWS_HOST_PATTERN: Final = re.compile(
    r"(^|\.)(iam|kms|s3|sts)(-fips)?\.([a-z0-9-]+\.)*(amazonaws\.(com|com\.cn|eu)|api\.aws|api\.amazonwebservices\.com\.cn)\.?$"
)
"""Matches the services of AWS, but not other hosts at AWS, such as a load balancer in front of Keystead."""
CREDENTIAL_SETTINGS: Final = frozenset(
    {
        *("AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_SESSION_TOKEN", "AWS_ROLE_ARN"),
        *(
            "AWS_WEB_IDENTITY_TOKEN_FILE",
            "AWS_CONTAINER_CREDENTIALS_FULL_URI",
            "AWS_CONTAINER_CREDENTIALS_RELATIVE_URI",
        ),
        *("aws_access_key_id", "aws_secret_access_key", "aws_session_token", "credential_process", "credential_source"),
        *("role_arn", "source_profile", "web_identity_token_file", "sso_session", "sso_start_url", "login_session"),
    }
)
"""The environment variables and profile settings that configure credentials."""
_INSTALLATION_VARIABLE_PREFIXES: Final = (
    *("AWS_CA_BUNDLE", "AWS_DEFAULT_REGION", "AWS_ENDPOINT_URL", "AWS_REGION", "AWS_SIGV4A_SIGNING_REGION_SET"),
)
"""With these, ``keystead env`` points clients at an installation."""
LOOPBACK_HOSTS: Final = frozenset({"localhost", "127.0.0.1", "::1"})
_DEFAULT_PORTS: Final = {"http": 80, "https": 443}
_NUMERIC_SETTINGS: Final = ("max_attempts", "metadata_service_timeout", "metadata_service_num_attempts")
_TEXT_SETTINGS: Final = CREDENTIAL_SETTINGS | {"ca_bundle", "region", "services"}
_NESTED_SETTINGS: Final = ("kms", "s3", "sts")


class AwsProfile:
    """An AWS profile, or the equivalent environment variables."""

    def __init__(self, name: str | None, *, may_be_aws: bool = False) -> None:
        """Read the configuration; raises OperatorError."""
        self._may_be_aws = may_be_aws
        self._session = session = Session(profile=name)
        try:
            # The mode "auto" would ask the instance metadata service for its region.
            session.set_config_variable("defaults_mode", "legacy")
            session.register("before-send", self._send_request)
            self._disable_credential_providers()
            if any(self._list_malformed_settings()):  # only then is a client worth its time: botocore is the judge
                session.create_client("kms", "us-east-1", config=Config(signature_version=UNSIGNED))
            self.endpoint = self._find_endpoint("kms")
            """None if requests would go to AWS."""
            if "role_arn" in session.get_scoped_config():
                self._find_endpoint("sts")  # reports a malformed one now, while its setting can still be named
            self.credentials = session.get_credentials()
            """None if there are none. botocore renews them before they expire."""
        # botocore checks few settings, and fails in many ways on the others.
        except (exceptions.BotoCoreError, OSError, ValueError, AttributeError, TypeError) as error:
            if may_be_aws and isinstance(error, exceptions.ProfileNotFound):
                advice = f"name a configured profile: {', '.join(session.available_profiles) or 'there is none yet'}"
                raise NotFoundError(f"cannot use the AWS profile: {error}", advice) from None
            if names := ", ".join(self._list_malformed_settings()):
                raise NotFoundError(f"cannot use the AWS profile: {error}", f"correct the setting {names}") from None
            advice = suggest_new_login(name) if name and may_be_aws else suggest_setup()
            raise NotFoundError(f"cannot use the AWS profile: {error}", advice) from None
        self.is_named: bool = session.profile is not None
        """Whether the user chose a profile, with an option or an environment variable."""
        # botocore ignores AWS_REGION, which version 2 of the AWS CLI and the other SDKs prefer.
        self.environment_region = os.environ.get("AWS_REGION") or os.environ.get("AWS_DEFAULT_REGION")
        self.region: str | None = self.environment_region or session.get_scoped_config().get("region")
        settings = CREDENTIAL_SETTINGS & {*os.environ, *session.get_scoped_config()}
        self.unusable_credential_setting = min(settings, default=None) if self.credentials is None else None
        """A setting which shows that the user meant to configure credentials, such as a variable that is empty."""
        self.overriding_variables = self._list_overriding_variables()
        """If the shell's access key wins over the credentials of ``AWS_PROFILE``: what to unset to use the profile."""
        self.ca_bundle: str | None = session.get_config_variable("ca_bundle")

    def _disable_credential_providers(self) -> None:
        providers = self._session.get_component("credential_provider")
        for name in _INSTANCE_CREDENTIAL_PROVIDERS:
            # Disabled rather than removed, because a profile's credential_source refers to the same objects.
            providers.get_provider(name).load = lambda: None
        for name in _PROVIDERS_WITHOUT_PROFILES if self._may_be_aws else ():
            providers.remove(name)

    def _list_overriding_variables(self) -> list[str]:
        settings = self._session.get_scoped_config()
        is_from_shell = self.credentials is not None and self.credentials.method == "env"
        has_same_access_key = settings.get("aws_access_key_id") == os.environ.get("AWS_ACCESS_KEY_ID")
        # A role's profile has no access key, but also gives credentials.
        has_credentials = not CREDENTIAL_SETTINGS.isdisjoint(settings)
        if not (self.is_named and is_from_shell and has_credentials) or has_same_access_key:
            return []
        variables = ["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_SESSION_TOKEN"]
        own_endpoint = _read_own_endpoint(self._session)
        if own_endpoint and not is_same_address(own_endpoint, self.endpoint or ""):
            variables += sorted(name for name in os.environ if name.startswith(_INSTALLATION_VARIABLE_PREFIXES))
        return variables

    def choose_signature_version(self) -> str:
        """Return the signature version that an AWS KMS client would use; raises NotFoundError."""
        settings = self._session.get_scoped_config().get("kms")
        version: str = (settings.get("signature_version") if isinstance(settings, dict) else None) or "v4"
        if version not in {"v4", "v4a"} & AUTH_TYPE_MAPS.keys():
            raise NotFoundError(
                "cannot sign with the profile's signature_version",
                "set signature_version to v4 in the AWS profile; to use v4a, install the awscrt package",
            )
        return version

    def resolve_aws_endpoint(self, region: str) -> str:
        """Return the URL of AWS KMS, without a request; raises NotFoundError."""
        try:
            client = self._session.create_client("kms", region, config=Config(signature_version=UNSIGNED))
        except (exceptions.BotoCoreError, ValueError) as error:
            raise NotFoundError(f"cannot find AWS KMS in {region}: {error}", "correct the region") from None
        return str(client.meta.endpoint_url)

    def find_endpoint(self, service: str) -> str | None:
        """Return the URL of another service than KMS; None if requests would go to AWS. Raises NotFoundError."""
        try:
            return self._find_endpoint(service)
        except (exceptions.BotoCoreError, ValueError, AttributeError, TypeError) as error:
            raise NotFoundError(f"cannot use the AWS profile: {error}", f"correct its endpoint for {service}") from None

    def _find_endpoint(self, service: str) -> str | None:
        """Return the URL that is configured for a service; None if there is none, or if it belongs to AWS."""
        if self._session.get_config_variable("ignore_configured_endpoint_urls"):
            return None
        url = _read_endpoint(self._session, service, os.environ)
        if url is None:
            return None
        if not (is_valid_endpoint_url(url) or is_valid_ipv6_endpoint_url(url)):
            raise ValueError(f"Invalid endpoint: {url}")
        if not is_valid_url(url):
            raise ValueError(f"{url} has no valid port")
        return None if _AWS_HOST_PATTERN.search(urlsplit(url).hostname or "") else url

    def _list_malformed_settings(self) -> Iterator[str]:
        yield from _find_malformed({name: url for name, url in os.environ.items() if "AWS_ENDPOINT_URL" in name})
        with suppress(exceptions.BotoCoreError):
            settings = self._session.get_scoped_config()
            yield from _find_malformed(settings)
            yield from _find_malformed(
                self._session.full_config.get("services", {}).get(str(settings.get("services")), {})
            )

    def _send_request(self, request: Any, event_name: str, **_: object) -> object:  # noqa: ANN401 - untyped
        """Fetch credentials with the same trust and advice as other requests have."""
        self._block_requests_to_aws(request, event_name)
        with closing(HttpSession(request.url, self._session.get_config_variable("ca_bundle"))) as http:
            return http.send(request)

    def _block_requests_to_aws(self, request: Any, event_name: str) -> None:  # noqa: ANN401 - untyped
        """Raise ForbiddenError if botocore is about to fetch credentials from AWS.

        Only STS requests to a configured endpoint outside AWS are allowed, so that a profile can assume a role in
        Keystead. The exception is a profile for AWS KMS in a migration.
        """
        is_for_aws = self._may_be_aws and self.endpoint is None
        if not is_for_aws and (event_name.split(".")[1] != "sts" or self._find_endpoint("sts") is None):
            raise ForbiddenError(
                f"the profile would get its credentials from AWS, at {urlsplit(request.url).hostname}",
                "to assume a role in Keystead, set AWS_ENDPOINT_URL_STS; see docs/how-to/assume-a-role.md",
            )
        require_secure_url(request.url)


def may_need_sign_in(name: str | None) -> bool:
    """Return whether a profile gets its credentials from a program or a service, and not from a stored access key."""
    if name is None and os.environ.get("AWS_ACCESS_KEY_ID"):
        return False
    settings = CREDENTIAL_SETTINGS & {*os.environ, *Session(profile=name).get_scoped_config()}
    return not set(map(str.lower, settings)) <= {"aws_access_key_id", "aws_secret_access_key", "aws_session_token"}


def list_configured_endpoints() -> list[str]:
    """Return the endpoints outside AWS that the shell and its profile name, without fetching credentials."""
    session = Session()
    from_shell = os.environ.get("AWS_ENDPOINT_URL_KMS") or os.environ.get("AWS_ENDPOINT_URL") or ""
    # The shell rightly overrides the default profile, which the user has not chosen.
    from_profile = _read_own_endpoint(session) if session.profile or not from_shell else ""
    urls = [url for url in (from_profile, from_shell) if url and is_valid_url(url)]
    return [url for url in urls if not _AWS_HOST_PATTERN.search(urlsplit(url).hostname or "")]


def _read_endpoint(session: Session, service: str, environment: Mapping[str, str]) -> str | None:
    """Ask the part of botocore that tells its clients their endpoint. To build a client takes 50 ms."""
    provider = ConfiguredEndpointProvider(session.full_config, session.get_scoped_config(), service, environment)
    url: str | None = provider.provide()
    return url


def _read_own_endpoint(session: Session) -> str:
    """Return the URL for KMS in the profile itself, whatever the environment says; empty if there is none."""
    try:
        url = str(_read_endpoint(session, "kms", {}) or "")
    except exceptions.BotoCoreError, OSError, ValueError, AttributeError, TypeError:
        return ""
    return url if is_valid_url(url) else ""


def is_same_address(first: str, second: str) -> bool:
    """Return whether two valid URLs have the same host and port. All names of this computer count as one."""

    def parse(url: str) -> tuple[str | None, int | None]:
        parts = urlsplit(url)
        host = "localhost" if parts.hostname in LOOPBACK_HOSTS else parts.hostname
        return host, parts.port or _DEFAULT_PORTS.get(parts.scheme)

    return parse(first) == parse(second)


def _find_malformed(settings: Mapping[str, Any]) -> Iterator[str]:
    """Yield only names, because a value can be secret."""
    for name, value in settings.items():
        if name.startswith(("endpoint_url", "AWS_ENDPOINT_URL")):
            is_valid = bool(re.fullmatch(r"https?://[!-~]+", str(value))) and is_valid_url(value)
        elif name in _NUMERIC_SETTINGS:
            is_valid = str(value).isdecimal()
        elif isinstance(value, dict):
            is_valid = name not in _TEXT_SETTINGS
            yield from (f"{inner} of {name}" for inner in _find_malformed(value))
        else:
            is_valid = name not in _NESTED_SETTINGS
        if not is_valid:
            yield name


def suggest_new_login(profile: str) -> str:
    """Return the advice for failed source or destination credentials."""
    command = f"aws sts get-caller-identity --profile {shlex.quote(profile)}"
    return f"sign in again or correct the profile, and check it with: {command}"


def suggest_setup() -> str:
    """Return how to get credentials and an endpoint."""
    return f'choose a configured --profile, or on the Keystead host run: eval "$({format_command("env")})"'
