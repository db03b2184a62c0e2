"""Well-known issuers that sign the tokens of many organizations with the same keys."""

import re
from collections.abc import Mapping
from types import MappingProxyType
from typing import Final

import msgspec


class SharedIssuer(msgspec.Struct, frozen=True):
    """How the tokens of one organization differ from those of strangers."""

    tenant_claims: tuple[str, ...]
    """The claims that identify an organization or one of its projects. Only these can be membership claims."""
    owner_claims: tuple[str, ...] = ()
    """Further claims that name the organization. A stranger can take a name once its owner has given it up."""
    owned_subject: re.Pattern[str] | None = None
    """Matches the start of a subject that names its organization; None if no stranger can choose a subject."""
    example: str = ""
    """A subject pattern that names its organization."""


# Each repository chooses which claims make up its subject, as KEY:VALUE pairs in any order. GitHub escapes colons
# within values. job_workflow_ref names no owner, because strangers can call a public reusable workflow.
_GITHUB_SUBJECT: Final = re.compile(
    r"(?:[^:]+:[^:]*:)*"
    r"(?:(?:repo|repository|workflow_ref):[^:/]+[:/]|(?:repository_owner|repository_owner_id|repository_id"
    r"|enterprise|enterprise_id):[^:]+:)"
)
_BY_HOST: Final[Mapping[str, SharedIssuer]] = MappingProxyType(
    {
        "token.actions.githubusercontent.com": SharedIssuer(
            ("repository_owner_id", "repository_id", "enterprise_id"),
            ("repository_owner", "repository", "enterprise", "workflow_ref"),
            _GITHUB_SUBJECT,
            "repo:ORGANIZATION/*",
        ),
        "gitlab.com": SharedIssuer(
            ("namespace_id", "project_id"),
            ("namespace_path", "project_path"),
            re.compile(r"project_path:[^:/]+[:/]|project_id:[^:]+:"),
            "project_path:GROUP/*",
        ),
        "agent.buildkite.com": SharedIssuer(
            ("organization_id", "organization_slug", "cluster_id", "pipeline_id"),
            ("queue_id",),
            re.compile(r"organization:[^:]+:|[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}:"),
            "organization:ORGANIZATION:*",
        ),
        "app.terraform.io": SharedIssuer(
            ("terraform_organization_id",),
            ("terraform_organization_name", "terraform_project_id", "terraform_workspace_id"),
            re.compile(r"organization:[^:]+:"),
            "organization:ORGANIZATION:*",
        ),
        "accounts.google.com": SharedIssuer(("hd",)),
        "login.microsoftonline.com": SharedIssuer(("tid",)),
        "sts.windows.net": SharedIssuer(("tid",)),
    }
)


def find_shared_issuer(url: str) -> SharedIssuer | None:
    """Return the well-known shared issuer with this URL, or None."""
    host, _, path = url.lower().removeprefix("https://").partition("/")
    shared = _BY_HOST.get(host)
    if shared is not None and path:
        # The path names the tenant, such as a GitHub enterprise, so every subject is the tenant's.
        return SharedIssuer(shared.tenant_claims)
    return shared


def get_tenant_claims(url: str) -> tuple[str, ...]:
    """Return the claims that identify a customer of a well-known shared issuer; empty for other issuers."""
    shared = find_shared_issuer(url)
    return shared.tenant_claims if shared else ()
