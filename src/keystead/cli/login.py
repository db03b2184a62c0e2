"""``keystead login`` and ``keystead signer``: commands that users run on their own computers to get credentials."""

import os
from typing import Annotated

import typer

from keystead.cli.options import DataOption
from keystead.host.data_directory import DEFAULT_DATA_DIRECTORY
from keystead.output.result import Result


def login(  # noqa: PLR0913, options of a command
    role: Annotated[str, typer.Argument(help="The role to assume: NAME, role/NAME, or an ARN in any account.")],
    *,
    issuer: Annotated[
        str, typer.Option(metavar="URL", help="URL of your OpenID Connect identity provider. https:// is optional.")
    ],
    client_id: Annotated[str, typer.Option(metavar="ID", help="OAuth client ID registered with the provider.")],
    url: Annotated[
        str, typer.Option(metavar="URL", envvar="AWS_ENDPOINT_URL_STS", help="URL of Keystead's identity service.")
    ],
    name: Annotated[str, typer.Option(help="Name of the session. Default: your email address or user name.")] = "",
    duration: Annotated[int, typer.Option(metavar="SECONDS", help="Lifetime of the credentials.")] = 3_600,
    device: Annotated[bool, typer.Option("--device", help="Sign in on another device, with a code.")] = False,
    port: Annotated[int, typer.Option(help="Local port for the redirect from the provider.")] = 0,
    redirect_uri: Annotated[
        str,
        typer.Option(
            metavar="URI",
            help="Redirect URI that is registered with the provider, such as http://localhost:8400/callback. If it has "
            "no port, --port or a free port is added.",
        ),
    ] = "http://127.0.0.1/",
    ca_bundle: Annotated[
        str,
        typer.Option(
            metavar="FILE",
            envvar="AWS_CA_BUNDLE",
            show_envvar=True,
            help="Further certificate authorities to trust, for the provider and for Keystead.",
            show_default="ca_bundle of the AWS profile",
        ),
    ] = "",
    scope: Annotated[str, typer.Option(help="OAuth scopes to request.")] = "openid email profile offline_access",
) -> Result:
    """Sign in with your identity provider and print role credentials. Use --json for AWS credential_process.

    If the provider has issued a client secret, put it in KEYSTEAD_CLIENT_SECRET.
    """
    from keystead.client.login.aws_profile import find_ca_bundle
    from keystead.client.login.command import LoginOptions
    from keystead.client.login.command import login as sign_in
    from keystead.client.login.names import expand_issuer_name, expand_role_name
    from keystead.client.login.provider import OidcClient

    client_secret = os.environ.get("KEYSTEAD_CLIENT_SECRET", "")  # other users could read an argument
    options = LoginOptions(
        role=expand_role_name(role),
        client=OidcClient(
            expand_issuer_name(issuer), client_id, scope, client_secret, ca_bundle or find_ca_bundle(role)
        ),
        url=url,
        session_name=name,
        duration_seconds=duration,
        on_device=device,
        port=port,
        redirect_uri=redirect_uri,
    )
    return sign_in(options)


def create_local_access_key(
    *,
    register: Annotated[
        str, typer.Option(metavar="NAME", help="Also register the key on this host, for user/NAME, root or an ARN.")
    ] = "",
    data: DataOption = DEFAULT_DATA_DIRECTORY,
) -> Result:
    """Create an access key whose secret stays on this machine. A KMS key can require requests to be signed with it."""
    from keystead.admin.iam.signer import create_asymmetric_access_key

    return create_asymmetric_access_key(register, data)
