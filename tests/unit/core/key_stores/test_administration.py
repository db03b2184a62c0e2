"""The operations on custom key stores, through a simulated service."""

import asyncio
from collections.abc import Iterator
from typing import Any

import pytest

from keystead.core.key_stores.administration import MAX_KEY_STORES
from keystead.core.key_stores.store import KeyStoreFailure
from keystead.core.protocols.aws_json.shapes import CustomKeyStoresListEntry, XksProxyAuthenticationCredentialType
from tests.simulators.key_stores import (
    HSM_STORE_PARAMETERS,
    XKS_STORE_PARAMETERS,
    SimulatedKeyStores,
    run_simulated_key_stores,
)
from tests.simulators.operations import ACCOUNT, OTHER_ACCOUNT, START_TIME_MS, SimulatedService, expect_service_error

OTHER_CREDENTIAL = XksProxyAuthenticationCredentialType(access_key_id="B" * 20, raw_secret_access_key="s" * 43)
OTHER_HSM = {"custom_key_store_name": "b", "cloud_hsm_cluster_id": "cluster-z2b3c4d5e6f"}


@pytest.fixture
def service() -> SimulatedService:
    """A service in memory."""
    return SimulatedService()


@pytest.fixture
def stores(service: SimulatedService) -> Iterator[SimulatedKeyStores]:
    """Its key stores: a connected one of each type."""
    with run_simulated_key_stores(service) as stores:
        stores.create(**HSM_STORE_PARAMETERS)
        stores.create(**XKS_STORE_PARAMETERS)
        yield stores


def find_store(service: SimulatedService, name: str) -> CustomKeyStoresListEntry:
    """Return the description of a key store."""
    (entry,) = service.call("DescribeCustomKeyStores", custom_key_store_name=name).custom_key_stores
    assert isinstance(entry, CustomKeyStoresListEntry)
    return entry


def test_requests_to_key_stores_are_measured(service: SimulatedService, stores: SimulatedKeyStores) -> None:
    """By what the module wanted, and with the errors."""
    with expect_service_error("CustomKeyStoreNotFoundException"):
        service.call("ConnectCustomKeyStore", custom_key_store_id="cks-00000000000000000")
    samples = {(sample.metric, *sample.labels): sample for sample in stores.handler.collect_samples()}
    assert sum(samples["keystead_key_store_duration_seconds", "manage"].counts) == 5
    errors = samples["keystead_key_store_errors_total", "manage", "CustomKeyStoreNotFoundException"]
    assert errors.value == 1


INVALID_CREATION_CASES: dict[str, tuple[dict[str, Any], str]] = {
    "a name in use": (XKS_STORE_PARAMETERS | {"custom_key_store_name": "hsm"}, "CustomKeyStoreNameInUseException"),
    "only a name": ({"custom_key_store_name": "a"}, "ValidationException"),
    "an external one with a password": (
        XKS_STORE_PARAMETERS | {"key_store_password": "sesame-9"},
        "ValidationException",
    ),
    "HSMs with a path": (HSM_STORE_PARAMETERS | {"xks_proxy_uri_path": "/kms/xks/v1"}, "ValidationException"),
    "an unknown cluster": (
        HSM_STORE_PARAMETERS | {"custom_key_store_name": "b", "cloud_hsm_cluster_id": "cluster-2222222222a"},
        "CloudHsmClusterNotFoundException",
    ),
    "another trust anchor": (HSM_STORE_PARAMETERS | OTHER_HSM, "IncorrectTrustAnchorException"),
    "a cluster with the keys of one in use": (
        HSM_STORE_PARAMETERS | {"custom_key_store_name": "b", "cloud_hsm_cluster_id": "cluster-f2b3c4d5e6f"},
        "CloudHsmClusterInUseException",
    ),
    "a URI in use": (XKS_STORE_PARAMETERS | {"custom_key_store_name": "b"}, "XksProxyUriInUseException"),
    "another version of the API": (
        XKS_STORE_PARAMETERS | {"custom_key_store_name": "b", "xks_proxy_uri_path": "/kms/xks/v2"},
        "XksProxyInvalidConfigurationException",
    ),
    "a VPC endpoint service": (
        XKS_STORE_PARAMETERS | {"custom_key_store_name": "b", "xks_proxy_connectivity": "VPC_ENDPOINT_SERVICE"},
        "XksProxyVpcEndpointServiceNotFoundException",
    ),
    "a VPC endpoint service by its owner alone": (
        XKS_STORE_PARAMETERS | {"custom_key_store_name": "b", "xks_proxy_vpc_endpoint_service_owner": OTHER_ACCOUNT},
        "XksProxyVpcEndpointServiceNotFoundException",
    ),
}


@pytest.mark.parametrize(("members", "code"), INVALID_CREATION_CASES.values(), ids=INVALID_CREATION_CASES)
def test_an_invalid_key_store_is_not_created(
    service: SimulatedService, stores: SimulatedKeyStores, members: dict[str, Any], code: str
) -> None:
    """Each mistake has its own error."""
    with expect_service_error(code):
        service.call("CreateCustomKeyStore", **members)
    assert len(stores.register.stores) == 2


def test_an_account_has_at_most_ten_key_stores(service: SimulatedService, stores: SimulatedKeyStores) -> None:
    """Each account has its own quota."""
    for number in range(MAX_KEY_STORES - 2):
        service.call("CreateCustomKeyStore", **XKS_STORE_PARAMETERS | _make_numbered_store_parameters(number))
    with expect_service_error("LimitExceededException"):
        service.call("CreateCustomKeyStore", **XKS_STORE_PARAMETERS | _make_numbered_store_parameters(MAX_KEY_STORES))
    service.call(
        "CreateCustomKeyStore", OTHER_ACCOUNT, **XKS_STORE_PARAMETERS | _make_numbered_store_parameters(MAX_KEY_STORES)
    )


def test_names_are_unique_within_an_account(service: SimulatedService, stores: SimulatedKeyStores) -> None:
    """Other accounts may use the same names."""
    service.call(
        "CreateCustomKeyStore",
        OTHER_ACCOUNT,
        **XKS_STORE_PARAMETERS | _make_numbered_store_parameters(1) | {"custom_key_store_name": "hsm"},
    )
    store = find_store(service, "hsm").custom_key_store_id
    service.call("UpdateCustomKeyStore", custom_key_store_id=store, new_custom_key_store_name="hsm")


def _make_numbered_store_parameters(number: int) -> dict[str, str]:
    return {"custom_key_store_name": str(number), "xks_proxy_uri_path": f"/{number}/kms/xks/v1"}


def test_a_description_has_all_settings_but_secrets(service: SimulatedService, stores: SimulatedKeyStores) -> None:
    """With the members of the key store's type."""
    entry = find_store(service, "hsm")
    assert (entry.custom_key_store_type, entry.cloud_hsm_cluster_id) == ("AWS_CLOUDHSM", "cluster-a2b3c4d5e6f")
    assert (entry.trust_anchor_certificate, entry.creation_date) == ("one\nanchor\n", START_TIME_MS / 1000)
    proxy = find_store(service, "external").xks_proxy_configuration
    assert proxy is not None
    assert (proxy.uri_endpoint, proxy.uri_path, proxy.access_key_id) == (
        "https://xks.example.org",
        "/kms/xks/v1",
        "A" * 20,
    )


def test_key_stores_are_listed_in_pages(service: SimulatedService, stores: SimulatedKeyStores) -> None:
    """A request by id or name returns one. Other accounts' key stores are not listed."""
    first = service.call("DescribeCustomKeyStores", limit=1)
    rest = service.call("DescribeCustomKeyStores", marker=first.next_marker)
    assert (first.truncated, rest.truncated) == (True, False)
    ids = [entry.custom_key_store_id for entry in (*first.custom_key_stores, *rest.custom_key_stores)]
    assert ids == sorted(stores.register.stores)
    assert service.call("DescribeCustomKeyStores", OTHER_ACCOUNT).custom_key_stores == []
    service.call("DisconnectCustomKeyStore", custom_key_store_id=ids[0])
    service.call("DeleteCustomKeyStore", custom_key_store_id=ids[0])
    assert service.call("DescribeCustomKeyStores", marker=first.next_marker) == rest
    for account, store in ((OTHER_ACCOUNT, ids[0]), (ACCOUNT, "cks-1")):
        with expect_service_error("CustomKeyStoreNotFoundException"):
            service.call("DescribeCustomKeyStores", account, custom_key_store_id=store)
    with expect_service_error("CustomKeyStoreNotFoundException"):
        service.call("DescribeCustomKeyStores", custom_key_store_name="nobody")
    with expect_service_error("ValidationException"):
        service.call("DescribeCustomKeyStores", custom_key_store_name="hsm", custom_key_store_id=ids[0])


UPDATES: dict[str, tuple[str, dict[str, Any]]] = {
    "the name of HSMs": ("hsm", {"new_custom_key_store_name": "new"}),
    "the name of an external one": ("external", {"new_custom_key_store_name": "new"}),
    "the path": ("external", {"xks_proxy_uri_path": "/new/kms/xks/v1"}),
    "the credential": ("external", {"xks_proxy_authentication_credential": OTHER_CREDENTIAL}),
}
"""Updates that connected and disconnected key stores accept."""
DISCONNECTED_ONLY_UPDATES: dict[str, tuple[str, dict[str, Any]]] = {
    "the password": ("hsm", {"key_store_password": "sesame-10"}),
    "a related cluster": ("hsm", {"cloud_hsm_cluster_id": "cluster-f2b3c4d5e6f"}),
    "the endpoint": ("external", {"xks_proxy_uri_endpoint": "https://new.example.org"}),
}
"""Updates that only disconnected key stores accept."""


@pytest.mark.parametrize(("name", "members"), UPDATES.values(), ids=UPDATES)
def test_some_settings_can_be_updated_while_connected(
    service: SimulatedService, stores: SimulatedKeyStores, name: str, members: dict[str, Any]
) -> None:
    """The key store stays connected."""
    store = str(find_store(service, name).custom_key_store_id)
    before = stores.register.stores[store]
    service.call("UpdateCustomKeyStore", custom_key_store_id=store, **members)
    assert stores.register.stores[store] != before
    assert stores.register.stores[store].state == "CONNECTED"


@pytest.mark.parametrize(("name", "members"), DISCONNECTED_ONLY_UPDATES.values(), ids=DISCONNECTED_ONLY_UPDATES)
def test_other_settings_need_a_disconnected_key_store(
    service: SimulatedService, stores: SimulatedKeyStores, name: str, members: dict[str, Any]
) -> None:
    """A connected one refuses them."""
    store = str(find_store(service, name).custom_key_store_id)
    with expect_service_error(
        "CustomKeyStoreInvalidStateException", "The ConnectionState of the custom key store is CONNECTED."
    ):
        service.call("UpdateCustomKeyStore", custom_key_store_id=store, **members)
    service.call("DisconnectCustomKeyStore", custom_key_store_id=store)
    before = stores.register.stores[store]
    service.call("UpdateCustomKeyStore", custom_key_store_id=store, **members)
    assert stores.register.stores[store] != before


INVALID_UPDATE_CASES: dict[str, tuple[str, dict[str, Any], str]] = {
    "to a name in use": (
        "hsm",
        {"new_custom_key_store_name": "external"},
        "CustomKeyStoreNameInUseException",
    ),
    "to an unrelated cluster": (
        "hsm",
        {"cloud_hsm_cluster_id": "cluster-z2b3c4d5e6f"},
        "CloudHsmClusterNotRelatedException",
    ),
    "to an unknown cluster": (
        "hsm",
        {"cloud_hsm_cluster_id": "cluster-2222222222a"},
        "CloudHsmClusterNotFoundException",
    ),
    "with a member of the other type": ("hsm", {"xks_proxy_uri_path": "/kms/xks/v1"}, "ValidationException"),
}


@pytest.mark.parametrize(("name", "members", "code"), INVALID_UPDATE_CASES.values(), ids=INVALID_UPDATE_CASES)
def test_an_invalid_update_is_refused(
    service: SimulatedService, stores: SimulatedKeyStores, name: str, members: dict[str, Any], code: str
) -> None:
    """Even for a disconnected key store."""
    store = find_store(service, name).custom_key_store_id
    service.call("DisconnectCustomKeyStore", custom_key_store_id=store)
    with expect_service_error(code):
        service.call("UpdateCustomKeyStore", custom_key_store_id=store, **members)


def test_disconnecting_cancels_a_connection_attempt(service: SimulatedService, stores: SimulatedKeyStores) -> None:
    """If the attempt succeeds nevertheless, its connection is closed."""
    store = find_store(service, "hsm").custom_key_store_id
    stores.backing.gate = asyncio.Event()
    service.call("ConnectCustomKeyStore", custom_key_store_id=store)
    assert find_store(service, "hsm").connection_state == "CONNECTING"
    with expect_service_error("CustomKeyStoreInvalidStateException"):
        service.call("UpdateCustomKeyStore", custom_key_store_id=store, new_custom_key_store_name="new")
    service.call("DisconnectCustomKeyStore", custom_key_store_id=store)
    stores.backing.gate.set()
    stores.settle()
    assert find_store(service, "hsm").connection_state == "DISCONNECTED"
    assert store not in stores.backing.reached


def test_a_key_store_can_be_deleted_during_a_connection_attempt(
    service: SimulatedService, stores: SimulatedKeyStores
) -> None:
    """The login does not outlive the key store."""
    store = find_store(service, "hsm").custom_key_store_id
    stores.backing.gate = asyncio.Event()
    for operation in ("ConnectCustomKeyStore", "DisconnectCustomKeyStore", "DeleteCustomKeyStore"):
        service.call(operation, custom_key_store_id=store)
    stores.backing.gate.set()
    stores.settle()
    assert store not in stores.backing.reached


def test_a_failed_connection_has_an_error_code(service: SimulatedService, stores: SimulatedKeyStores) -> None:
    """It must be disconnected before the next attempt, once."""
    store = find_store(service, "hsm").custom_key_store_id
    stores.backing.failure = KeyStoreFailure.WRONG_PASSWORD
    service.call("ConnectCustomKeyStore", custom_key_store_id=store)
    stores.settle()
    entry = find_store(service, "hsm")
    assert (entry.connection_state, entry.connection_error_code) == ("FAILED", "INVALID_CREDENTIALS")
    with expect_service_error("CustomKeyStoreInvalidStateException"):
        service.call("ConnectCustomKeyStore", custom_key_store_id=store)
    service.call("DisconnectCustomKeyStore", custom_key_store_id=store)
    with expect_service_error("CustomKeyStoreInvalidStateException"):
        service.call("DisconnectCustomKeyStore", custom_key_store_id=store)
    stores.backing.failure = None
    service.call("ConnectCustomKeyStore", custom_key_store_id=store)
    stores.settle()
    entry = find_store(service, "hsm")
    assert (entry.connection_state, entry.connection_error_code) == ("CONNECTED", None)


@pytest.mark.parametrize(
    "failure", [one for one in KeyStoreFailure if one.value.management_code != "XksProxyInvalidResponseException"]
)
def test_a_proxy_is_checked_before_its_settings_are_stored(
    service: SimulatedService, stores: SimulatedKeyStores, failure: KeyStoreFailure
) -> None:
    """By CreateCustomKeyStore, and by updates of the connection settings."""
    store = find_store(service, "external").custom_key_store_id
    stores.backing.failure = failure
    with expect_service_error(failure.value.management_code, failure.value.message):
        service.call("CreateCustomKeyStore", **XKS_STORE_PARAMETERS | _make_numbered_store_parameters(1))
    with expect_service_error(failure.value.management_code, failure.value.message):
        service.call("UpdateCustomKeyStore", custom_key_store_id=store, xks_proxy_uri_path="/new/kms/xks/v1")
    service.call("UpdateCustomKeyStore", custom_key_store_id=store, new_custom_key_store_name="new")
