"""The default key policy, and the lockout safety check for new key policies."""

from typing import Final

from keystead.core.policy.budget import PolicyEvaluationBudget
from keystead.core.policy.compiled import CompiledPolicy
from keystead.core.policy.decision import Allow
from keystead.core.policy.evaluation import AttachedPolicies, evaluate
from keystead.core.policy.malformed import build_malformed_policy_error
from keystead.core.policy.request import EvaluationRequest
from keystead.identifiers import AccountId, root_arn

DEFAULT_POLICY_NAME: Final = "default"
"""Every key has exactly one policy, and it has this name."""


def check_policy_lockout(
    request: EvaluationRequest,
    new_policy: CompiledPolicy,
    identity: AttachedPolicies,
    budget: PolicyEvaluationBudget | None = None,
) -> None:
    """Raise an error unless the new key policy lets the caller change the policy again.

    ``request`` is a hypothetical later PutKeyPolicy on the key. Grants are ignored, because no grant can allow
    PutKeyPolicy.

    Raises:
        ServiceError: MalformedPolicyDocumentException if the caller would be locked out; errors of ``evaluate``.
    """
    if not isinstance(evaluate(request, new_policy, identity, budget=budget), Allow):
        raise build_malformed_policy_error(
            "The new key policy will not allow you to update the key policy in the future."
        )


def build_default_policy(account: AccountId) -> str:
    """Return the default key policy for an account, as AWS KMS writes it."""
    return f"""{{
  "Version" : "2012-10-17",
  "Id" : "key-default-1",
  "Statement" : [ {{
    "Sid" : "Enable IAM User Permissions",
    "Effect" : "Allow",
    "Principal" : {{
      "AWS" : "{root_arn(account)}"
    }},
    "Action" : "kms:*",
    "Resource" : "*"
  }} ]
}}"""
