"""The names of the condition keys that requests can have."""

from typing import Final

KNOWN_CONDITION_KEYS: Final = frozenset(
    (
        *("iam:permissionsboundary", "iam:policyarn", "iam:resourcetag/"),
        *("keystead:moduleattributes", "keystead:newkey", "keystead:operatorattributes", "keystead:publickeydigest"),
        *("keystead:kmipclient", "keystead:signedwith"),
        *("kms:bypasspolicylockoutsafetycheck", "kms:calleraccount", "kms:customermasterkeyspec"),
        *("kms:customermasterkeyusage", "kms:datakeypairspec", "kms:encapsulationalgorithm", "kms:encryptionalgorithm"),
        *("kms:encryptioncontext:", "kms:encryptioncontextkeys", "kms:expirationmodel", "kms:grantconstrainttype"),
        *("kms:granteeprincipal", "kms:grantisforawsresource", "kms:grantoperations", "kms:keyagreementalgorithm"),
        *("kms:keyorigin", "kms:keyspec", "kms:keyusage", "kms:macalgorithm", "kms:messagetype", "kms:multiregion"),
        *("kms:multiregionkeytype", "kms:policyname", "kms:primaryregion", "kms:recipientattestation:"),
        *("kms:reencryptonsamekey", "kms:replicaregion", "kms:requestalias", "kms:resourcealiases"),
        *("kms:retiringprincipal", "kms:rotationperiodindays", "kms:schedulekeydeletionpendingwindowindays"),
        *("kms:signingalgorithm", "kms:trailingdayswithoutkeyusage", "kms:validto", "kms:viaservice"),
        *("kms:wrappingalgorithm", "kms:wrappingkeyspec"),
        *("sts:externalid", "sts:rolesessionname", "sts:sourceidentity", "sts:transitivetagkeys"),
    )
)
"""Every condition key with the prefix of a service that Keystead sets for any request, in lower case.

A trailing colon or slash is followed by a name, such as a tag key.
"""
GLOBAL_CONDITION_KEYS: Final = frozenset(
    (
        # the caller
        *("aws:multifactorauthage", "aws:multifactorauthpresent", "aws:principalaccount", "aws:principalarn"),
        *("aws:principalisawsservice", "aws:principaltag/", "aws:principaltype", "aws:sourceidentity"),
        *("aws:tokenissuetime", "aws:userid", "aws:username", "aws:viaawsservice"),
        # the connection and the time
        *("aws:currenttime", "aws:epochtime", "aws:requestedregion", "aws:securetransport", "aws:sourceip"),
        "aws:useragent",
        # the resource and the request
        *("aws:resourceaccount", "aws:resourcetag/", "aws:requesttag/", "aws:tagkeys"),
    )
)
AWS_INFRASTRUCTURE_KEYS: Final = (
    *("aws:calledvia", "aws:calledviafirst", "aws:calledvialast", "aws:principalorgid"),
    *("aws:principalorgpaths", "aws:principalservicename", "aws:principalservicenameslist", "aws:resourceorgid"),
    *("aws:resourceorgpaths", "aws:sourceaccount", "aws:sourcearn", "aws:sourceorgid"),
    *("aws:sourceorgpaths", "aws:sourcevpc", "aws:sourcevpcarn", "aws:sourcevpce", "aws:vpceaccount"),
    *("aws:vpceorgid", "aws:vpceorgpaths", "aws:vpcsourceip"),
)
"""These describe the organizations, networks and services of AWS, so they are rightly absent from every request."""
FEDERATED_PROVIDER_KEY: Final = "aws:federatedprovider"
PROVIDER_NAMES_ENTRY: Final = "provider-names"
"""The request context's entry for the name and ARN of the caller's identity provider. No policy can name it."""
OPTIONAL_PARAMETER_KEYS: Final = (
    *("kms:bypasspolicylockoutsafetycheck", "kms:expirationmodel", "kms:messagetype", "kms:rotationperiodindays"),
    "kms:schedulekeydeletionpendingwindowindays",
)
"""If a request omits the parameter, ``Null`` sees no value, and all other operators see its default."""
OMITTED_PARAMETER_ENTRY: Final = "omitted-parameter"
"""The request context's entry that names such a key. No operation has more than one."""
_ALL_KEYS: Final = KNOWN_CONDITION_KEYS.union(GLOBAL_CONDITION_KEYS, AWS_INFRASTRUCTURE_KEYS)
_CONDITION_KEY_PREFIXES: Final = tuple(key for key in _ALL_KEYS if key.endswith((":", "/")))


def is_known_condition_key(key: str) -> bool:
    """Whether KMS, IAM and STS requests have this case-folded condition key whenever it applies."""
    return key in _ALL_KEYS or key.startswith(_CONDITION_KEY_PREFIXES)
