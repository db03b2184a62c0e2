"""Rules for creating, updating, describing and deleting custom key stores.

An HSM cluster is identified by its trust anchor: clusters with the same trust anchor have the same keys, for example
after a restore from a backup.
"""

from collections.abc import Mapping
from typing import Any, Final, TypeAlias

from msgspec import structs

from keystead.core.key_stores.store import CLOUDHSM_STORE_TYPE, EXTERNAL_STORE_TYPE, KeyStore, iter_backing_keys_in_use
from keystead.core.keys.description import to_api_timestamp
from keystead.core.operations.paging import paginate
from keystead.core.protocols.aws_json import shapes
from keystead.errors import ServiceError

StoresById: TypeAlias = Mapping[str, KeyStore]
"""All key stores of a region, by id."""
TrustAnchors: TypeAlias = Mapping[str, str]
"""The trust anchor certificate of each configured cluster, by id."""

MAX_KEY_STORES: Final = 10
"""Per account and region."""
_XKS_PATH_SUFFIX: Final = "/kms/xks/v1"
_CLOUDHSM_REQUEST_FIELDS: Final = {
    "cloud_hsm_cluster_id": "cluster",
    "trust_anchor_certificate": "trust_anchor",
    "key_store_password": "password",
}
"""The request members for a CloudHSM key store, mapped to their fields in ``KeyStore``."""
_XKS_PROXY_REQUEST_FIELDS: Final = {
    "xks_proxy_uri_endpoint": "endpoint",
    "xks_proxy_uri_path": "path",
    "xks_proxy_authentication_credential": "access_key_id",
    "xks_proxy_connectivity": "",
}
_VPC_ENDPOINT_REQUEST_FIELDS: Final = ("xks_proxy_vpc_endpoint_service_name", "xks_proxy_vpc_endpoint_service_owner")
_FIELDS_UPDATABLE_WHILE_CONNECTED: Final = frozenset(("xks_proxy_uri_path", "xks_proxy_authentication_credential"))
_REQUEST_FIELDS_BY_STORE_TYPE: Final = {
    CLOUDHSM_STORE_TYPE: _CLOUDHSM_REQUEST_FIELDS,
    EXTERNAL_STORE_TYPE: _XKS_PROXY_REQUEST_FIELDS,
}


def find_store(stores: StoresById, account: str, store: str) -> KeyStore:
    """Return the account's key store with this id; raises CustomKeyStoreNotFoundException."""
    found = stores.get(store)
    # Another account's key store looks like a missing one, so callers can neither use it nor probe for it.
    if found is None or found.account != account:
        raise build_store_not_found_error(store)
    return found


def build_store_not_found_error(store: str) -> ServiceError:
    """Return the error for an unknown key store id or name."""
    return ServiceError("CustomKeyStoreNotFoundException", f"Custom key store {store} does not exist.")


def create_key_store(
    stores: StoresById, trust_anchors: TrustAnchors, new: KeyStore, request: shapes.CreateCustomKeyStoreRequest
) -> KeyStore:
    """Validate a CreateCustomKeyStore request, and return the key store to create; raises ServiceError.

    The result is a copy of ``new`` with the requested name, type and settings. The caller sets the ID and the account
    in ``new``.
    """
    kind = request.custom_key_store_type or CLOUDHSM_STORE_TYPE
    settings = _extract_settings(request, kind)
    if missing := sorted(set(_REQUEST_FIELDS_BY_STORE_TYPE[kind]) - set(settings)):
        raise ServiceError(
            "ValidationException", f"A custom key store of type {kind} requires {_format_member_names(missing)}."
        )
    if sum(store.account == new.account for store in stores.values()) >= MAX_KEY_STORES:
        raise ServiceError("LimitExceededException", f"An account can have at most {MAX_KEY_STORES} custom key stores.")
    named = _rename_store(stores, structs.replace(new, type=kind), request.custom_key_store_name)
    if kind == EXTERNAL_STORE_TYPE:
        return _apply_proxy_settings(stores, named, request)
    anchor = settings["trust_anchor_certificate"].split()
    if _get_trust_anchor(trust_anchors, settings["cloud_hsm_cluster_id"]) != anchor:
        raise ServiceError(
            "IncorrectTrustAnchorException", "TrustAnchorCertificate does not match the certificate of the cluster."
        )
    if any(store.trust_anchor.split() == anchor for store in stores.values()):
        raise ServiceError(
            "CloudHsmClusterInUseException", "The cluster is already in use by another custom key store."
        )
    return structs.replace(named, **{_CLOUDHSM_REQUEST_FIELDS[name]: value for name, value in settings.items()})


def update_key_store(
    stores: StoresById, trust_anchors: TrustAnchors, store: KeyStore, request: shapes.UpdateCustomKeyStoreRequest
) -> KeyStore:
    """Validate UpdateCustomKeyStore, and return the changed key store; raises ServiceError."""
    settings = _extract_settings(request, store.type)
    if store.state != "DISCONNECTED" and (
        store.state != "CONNECTED" or settings.keys() - _FIELDS_UPDATABLE_WHILE_CONNECTED
    ):
        raise store.build_invalid_state_error()
    if request.new_custom_key_store_name is not None:
        store = _rename_store(stores, store, request.new_custom_key_store_name)
    if store.type == EXTERNAL_STORE_TYPE:
        return _apply_proxy_settings(stores, store, request) if settings else store
    cluster = settings.get("cloud_hsm_cluster_id", store.cluster)
    if _get_trust_anchor(trust_anchors, cluster) != store.trust_anchor.split():
        raise ServiceError(
            "CloudHsmClusterNotRelatedException",
            "The cluster does not have the same trust anchor certificate as the custom key store.",
        )
    return structs.replace(store, **{_CLOUDHSM_REQUEST_FIELDS[name]: value for name, value in settings.items()})


def require_deletable(store: KeyStore) -> None:
    """Raise ServiceError unless the key store is disconnected and has no keys."""
    if store.state != "DISCONNECTED":
        raise store.build_invalid_state_error()
    if any(iter_backing_keys_in_use(store)):
        raise ServiceError(
            "CustomKeyStoreHasCMKsException", "The custom key store still contains KMS keys. Delete them first."
        )


def describe_key_stores(
    stores: StoresById, account: str, request: shapes.DescribeCustomKeyStoresRequest
) -> shapes.DescribeCustomKeyStoresResponse:
    """Return a page of the account's key stores, or the requested one; raises ServiceError."""
    store, name = request.custom_key_store_id, request.custom_key_store_name
    if store is not None and name is not None:
        raise ServiceError("ValidationException", "Specify either CustomKeyStoreId or CustomKeyStoreName, not both.")
    found = [listed for listed in stores.values() if listed.account == account]
    if store is not None:
        found = [find_store(stores, account, store)]
    elif name is not None:
        found = [listed for listed in found if listed.name == name]
        if not found:
            raise build_store_not_found_error(name)
    page_items, marker = paginate(
        "DescribeCustomKeyStores", account, found, _get_store_id, request.limit, request.marker
    )
    return shapes.DescribeCustomKeyStoresResponse(
        custom_key_stores=[_build_list_entry(listed) for listed in page_items],
        next_marker=marker,
        truncated=marker is not None,
    )


def _get_store_id(store: KeyStore) -> str:
    return store.id


def _extract_settings(
    request: shapes.CreateCustomKeyStoreRequest | shapes.UpdateCustomKeyStoreRequest, kind: shapes.CustomKeyStoreType
) -> dict[str, Any]:
    """Return the request's fields that apply to this type of key store.

    Raises ValidationException if the request has a field that belongs to another type of key store.
    """
    present = [
        name
        for name in request.list_present_members()
        if name in {**_CLOUDHSM_REQUEST_FIELDS, **_XKS_PROXY_REQUEST_FIELDS}
    ]
    if unexpected := [name for name in present if name not in _REQUEST_FIELDS_BY_STORE_TYPE[kind]]:
        raise ServiceError(
            "ValidationException",
            f"A custom key store of type {kind} does not accept {_format_member_names(unexpected)}.",
        )
    if request.xks_proxy_connectivity == "VPC_ENDPOINT_SERVICE" or any(
        getattr(request, name) for name in _VPC_ENDPOINT_REQUEST_FIELDS
    ):
        raise ServiceError(
            "XksProxyVpcEndpointServiceNotFoundException",
            "VPC endpoint services are not supported. Set XksProxyConnectivity to PUBLIC_ENDPOINT.",
        )
    return {name: getattr(request, name) for name in present}


def _format_member_names(members: list[str]) -> str:
    return ", ".join("".join(part.capitalize() for part in name.split("_")) for name in members)


def _rename_store(stores: StoresById, store: KeyStore, name: str) -> KeyStore:
    if any(other.name == name and other.account == store.account and other.id != store.id for other in stores.values()):
        raise ServiceError("CustomKeyStoreNameInUseException", f"A custom key store named {name} already exists.")
    return structs.replace(store, name=name)


def _get_trust_anchor(trust_anchors: TrustAnchors, cluster: str) -> list[str]:
    """Return an HSM cluster's trust anchor certificate, split into words so that comparisons ignore whitespace.

    Raises CloudHsmClusterNotFoundException for an unknown cluster.
    """
    anchor = trust_anchors.get(cluster)
    if anchor is None:
        raise ServiceError("CloudHsmClusterNotFoundException", f"HSM cluster {cluster} does not exist.")
    return anchor.split()


def _apply_proxy_settings(
    stores: StoresById,
    store: KeyStore,
    request: shapes.CreateCustomKeyStoreRequest | shapes.UpdateCustomKeyStoreRequest,
) -> KeyStore:
    path = request.xks_proxy_uri_path or store.path
    if not path.endswith(_XKS_PATH_SUFFIX):
        raise ServiceError(
            "XksProxyInvalidConfigurationException", f"XksProxyUriPath must end with {_XKS_PATH_SUFFIX}."
        )
    changed = structs.replace(store, endpoint=request.xks_proxy_uri_endpoint or store.endpoint, path=path)
    credential = request.xks_proxy_authentication_credential
    if credential is not None:
        changed = structs.replace(
            changed, access_key_id=credential.access_key_id, secret_access_key=credential.raw_secret_access_key
        )
    proxy_uri = (changed.endpoint.lower(), changed.path)
    if any((other.endpoint.lower(), other.path) == proxy_uri for other in stores.values() if other.id != store.id):
        raise ServiceError("XksProxyUriInUseException", "The proxy URI is already in use by another custom key store.")
    return changed


def _build_list_entry(store: KeyStore) -> shapes.CustomKeyStoresListEntry:
    entry = shapes.CustomKeyStoresListEntry(
        custom_key_store_id=store.id,
        custom_key_store_name=store.name,
        custom_key_store_type=store.type,
        connection_state=store.state,
        connection_error_code=store.error,
        creation_date=to_api_timestamp(store.created),
    )
    if store.type == CLOUDHSM_STORE_TYPE:
        return structs.replace(entry, cloud_hsm_cluster_id=store.cluster, trust_anchor_certificate=store.trust_anchor)
    proxy = shapes.XksProxyConfigurationType(
        connectivity="PUBLIC_ENDPOINT",
        access_key_id=store.access_key_id,
        uri_endpoint=store.endpoint,
        uri_path=store.path,
    )
    return structs.replace(entry, xks_proxy_configuration=proxy)
