"""Custom key stores with boto3: a real PKCS #11 library, and a proxy for external keys over real HTTPS."""

import os
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import pkcs11
import pytest
from botocore.exceptions import ClientError
from pkcs11 import Attribute, ObjectClass
from pkcs11.exceptions import ObjectHandleInvalid

from keystead.core.keys.metadata import DAY_MS
from tests.acceptance.moving_clock import use_moving_clock
from tests.acceptance.probes import get_outcome, wait_until
from tests.acceptance.production_hosts import retry_until_success
from tests.acceptance.service import (
    SHREDDABLE_POLICY,
    Service,
    call_extension_operation,
    read_status_json,
    run_keystead_command,
    running_keystead,
)
from tests.simulators.soft_hsm import LIBRARY, PASSWORD, make_tokens
from tests.simulators.xks_proxy import ACCESS_KEY, PATH, SECRET, Proxy, running_proxy

pytestmark = [pytest.mark.real_processes("keystores"), pytest.mark.slow, pytest.mark.xdist_group("custom key stores")]

MESSAGE = b"pay 100 to Alice"
ANCHOR = "-----BEGIN CERTIFICATE-----\nanchor\n-----END CERTIFICATE-----\n"
BACKING_CONFIGURATION = """
proxy_authorities = "certificate.pem"
proxy_timeout = 5.0

[proxies]
localhost = "127.0.0.1:{port}"
"absent.example.org" = "127.0.0.1:1"
"127.0.0.1" = "127.0.0.1:{port}"

[clusters.cluster-a2b3c4d5e6f]
library = "{library}"
token = "payments"
trust_anchor = "anchor.pem"

[clusters.cluster-f2b3c4d5e6f]
library = "{library}"
token = "copy"
trust_anchor = "anchor.pem"

[clusters.cluster-z2b3c4d5e6f]
library = "{library}"
token = "absent"
trust_anchor = "other.pem"
"""
CREDENTIAL = {"AccessKeyId": ACCESS_KEY, "RawSecretAccessKey": SECRET}
HSM = {
    "CustomKeyStoreType": "AWS_CLOUDHSM",
    "CloudHsmClusterId": "cluster-a2b3c4d5e6f",
    "KeyStorePassword": PASSWORD,
    "TrustAnchorCertificate": ANCHOR,
}
XKS = {
    "CustomKeyStoreType": "EXTERNAL_KEY_STORE",
    "XksProxyConnectivity": "PUBLIC_ENDPOINT",
    "XksProxyUriEndpoint": "https://localhost",
    "XksProxyUriPath": PATH,
    "XksProxyAuthenticationCredential": CREDENTIAL,
}
STORES: dict[str, dict[str, Any]] = {"HSMs": HSM, "external keys": XKS}


@dataclass
class KeyStores:
    """A service with a proxy and an HSM for its key stores."""

    service: Service
    proxy: Proxy
    kms: Any
    made: dict[str, str] = field(default_factory=dict)
    """Key stores by their names."""

    def get_connected_store(self, name: str) -> str:
        """Return a connected key store of a type."""
        if name not in self.made:
            self.made[name] = self.kms.create_custom_key_store(CustomKeyStoreName=name, **STORES[name])[
                "CustomKeyStoreId"
            ]
        if self.describe(self.made[name])["ConnectionState"] != "CONNECTED":
            assert self.connect(self.made[name])["ConnectionState"] == "CONNECTED"
        return self.made[name]

    def get_unconnected_external_store(self, number: int) -> str:
        """Return another external key store that was never connected."""
        name = f"copy {number}"
        if name not in self.made:
            members = XKS | {"XksProxyUriPath": f"/copy-{number}/kms/xks/v1"}
            self.made[name] = self.kms.create_custom_key_store(CustomKeyStoreName=name, **members)["CustomKeyStoreId"]
        return self.made[name]

    def describe(self, store: str) -> dict[str, Any]:
        """Return the description of a key store."""
        (entry,) = self.kms.describe_custom_key_stores(CustomKeyStoreId=store)["CustomKeyStores"]
        assert isinstance(entry, dict)
        return entry

    def connect(self, store: str) -> dict[str, Any]:
        """Connect a key store, and return its description afterwards."""
        self.kms.connect_custom_key_store(CustomKeyStoreId=store)
        return self.wait_for_connection(store)

    def wait_for_connection(self, store: str) -> dict[str, Any]:
        """Return the description of a key store once it is no longer connecting."""
        while (entry := self.describe(store))["ConnectionState"] == "CONNECTING":
            time.sleep(0.02)
        return entry

    def create_key(self, name: str) -> dict[str, Any]:
        """Return the metadata of a new key in a key store of a type."""
        members: dict[str, Any] = {
            "CustomKeyStoreId": self.get_connected_store(name),
            "Origin": STORES[name]["CustomKeyStoreType"],
        }
        if name == "external keys":
            members["XksKeyId"] = self.proxy.add(f"key-{len(self.proxy.keys)}")
        metadata: dict[str, Any] = self.kms.create_key(**members)["KeyMetadata"]
        return metadata


@pytest.fixture(scope="module")
def key_stores(tmp_path_factory: pytest.TempPathFactory) -> Iterator[KeyStores]:
    """A service with both types of key stores."""
    with running_key_stores(tmp_path_factory.mktemp("key-stores")) as running:
        yield running


@contextmanager
def running_key_stores(folder: Path) -> Iterator[KeyStores]:
    environment = make_tokens(folder, "payments", "copy")
    (folder / "anchor.pem").write_text(ANCHOR)
    (folder / "other.pem").write_text("another")
    with running_proxy(folder) as proxy:
        (folder / "backing.toml").write_text(BACKING_CONFIGURATION.format(port=proxy.port, library=LIBRARY))
        options = ("--key-stores", str(folder / "backing.toml"))
        with running_keystead(folder / "data", *options, environment=environment) as service:
            # On an overloaded machine, keystead up gives up waiting for the key store service.
            retry_until_success(service.create_client().describe_custom_key_stores)
            yield KeyStores(service, proxy, service.create_client(retries={"total_max_attempts": 1}))


def get_error_code(ask: Any, **members: Any) -> str:
    """Return the name of a request's error."""
    with pytest.raises(ClientError) as caught:
        ask(**members)
    return str(caught.value.response["Error"]["Code"])


@pytest.mark.parametrize("name", STORES)
def test_a_key_works_only_while_its_key_store_is_connected(key_stores: KeyStores, name: str) -> None:
    """With every operation."""
    kms, key = key_stores.kms, key_stores.create_key(name)
    store = key["CustomKeyStoreId"]
    assert kms.describe_key(KeyId=key["KeyId"])["KeyMetadata"] == key
    blob = kms.encrypt(KeyId=key["KeyId"], Plaintext=MESSAGE, EncryptionContext={"a": "b"})["CiphertextBlob"]
    opened = {"CiphertextBlob": blob, "EncryptionContext": {"a": "b"}}
    assert kms.decrypt(**opened)["Plaintext"] == MESSAGE
    made = kms.generate_data_key(KeyId=key["KeyId"], KeySpec="AES_256")
    assert kms.decrypt(CiphertextBlob=made["CiphertextBlob"])["Plaintext"] == made["Plaintext"]
    wrapped = kms.generate_data_key_without_plaintext(KeyId=key["KeyId"], NumberOfBytes=1024)["CiphertextBlob"]
    assert len(kms.decrypt(CiphertextBlob=wrapped)["Plaintext"]) == 1024
    longest = kms.encrypt(KeyId=key["KeyId"], Plaintext=bytes(4096))["CiphertextBlob"]
    moved = kms.re_encrypt(CiphertextBlob=longest, DestinationKeyId=key_stores.create_key(name)["KeyId"])[
        "CiphertextBlob"
    ]
    assert kms.decrypt(CiphertextBlob=moved)["Plaintext"] == bytes(4096)

    kms.disconnect_custom_key_store(CustomKeyStoreId=store)
    assert kms.describe_key(KeyId=key["KeyId"])["KeyMetadata"]["KeyState"] == "Unavailable"
    assert get_error_code(kms.decrypt, **opened) == "KMSInvalidStateException"
    assert get_error_code(kms.encrypt, KeyId=key["KeyId"], Plaintext=MESSAGE) == "KMSInvalidStateException"
    assert get_error_code(kms.delete_custom_key_store, CustomKeyStoreId=store) == "CustomKeyStoreHasCMKsException"
    assert (
        get_error_code(kms.disconnect_custom_key_store, CustomKeyStoreId=store) == "CustomKeyStoreInvalidStateException"
    )
    assert get_error_code(
        kms.create_key, CustomKeyStoreId=store, Origin=key["Origin"], **_make_external_key_members(key)
    ) == ("CustomKeyStoreInvalidStateException")
    key_stores.connect(store)
    assert kms.decrypt(**opened)["Plaintext"] == MESSAGE


def test_a_key_store_is_connecting_until_its_proxy_responds(key_stores: KeyStores, monkeypatch) -> None:
    """Other tests see this state only if they poll before the connection is made."""
    store = key_stores.get_connected_store("external keys")
    key_stores.kms.disconnect_custom_key_store(CustomKeyStoreId=store)
    gate = threading.Lock()

    def hold_response(response):
        with gate:
            return response

    monkeypatch.setattr(key_stores.proxy, "answering", hold_response)
    with gate:
        key_stores.kms.connect_custom_key_store(CustomKeyStoreId=store)
        assert key_stores.describe(store)["ConnectionState"] == "CONNECTING"
    assert key_stores.wait_for_connection(store)["ConnectionState"] == "CONNECTED"


def test_the_proxy_gets_the_caller_operation_and_request_id(key_stores: KeyStores) -> None:
    key = key_stores.create_key("external keys")
    answer = key_stores.kms.encrypt(KeyId=key["KeyId"], Plaintext=MESSAGE)
    *_, asked = (asked for path, asked in key_stores.proxy.asked if path.endswith("/encrypt"))
    assert asked["requestMetadata"] == {
        "awsPrincipalArn": f"arn:aws:iam::{key['AWSAccountId']}:root",
        "kmsKeyArn": key["Arn"],
        "kmsOperation": "Encrypt",
        "kmsRequestId": answer["ResponseMetadata"]["RequestId"],
    }


def _make_external_key_members(key: dict[str, Any]) -> dict[str, str]:
    return {"XksKeyId": "new"} if "XksKeyConfiguration" in key else {}


@pytest.mark.parametrize("name", STORES)
def test_keys_work_after_the_key_store_process_was_killed(key_stores: KeyStores, name: str) -> None:
    kms, key = key_stores.kms, key_stores.create_key(name)
    blob = kms.encrypt(KeyId=key["KeyId"], Plaintext=MESSAGE)["CiphertextBlob"]
    key_stores.service.find_process("keystores").kill()
    patient = key_stores.service.create_client(retries={"mode": "standard", "total_max_attempts": 10})
    assert patient.decrypt(CiphertextBlob=blob)["Plaintext"] == MESSAGE


def test_a_ciphertext_needs_the_key_in_the_hsm(key_stores: KeyStores) -> None:
    """The key was generated in the token, cannot be extracted, and cannot extract others."""
    kms, key = key_stores.kms, key_stores.create_key("HSMs")
    blob = kms.encrypt(KeyId=key["KeyId"], Plaintext=MESSAGE)["CiphertextBlob"]
    with open_token_session(key_stores) as session:
        secret = session.get_key(object_class=ObjectClass.SECRET_KEY, label=key["KeyId"])
        assert (secret[Attribute.EXTRACTABLE], secret[Attribute.SENSITIVE], secret[Attribute.WRAP]) == (
            False,
            True,
            False,
        )
        secret.destroy()
    assert get_error_code(kms.decrypt, CiphertextBlob=blob) == "KMSInvalidStateException"


@contextmanager
def open_token_session(world: KeyStores) -> Iterator[pkcs11.Session]:
    """Log in to the token as another user with the password."""
    os.environ["SOFTHSM2_CONF"] = str(world.service.data.parent / "softhsm2.conf")
    with pkcs11.lib(LIBRARY).get_token(token_label="payments").open(rw=True, user_pin=PASSWORD) as session:
        yield session


def list_token_labels(world: KeyStores) -> set[str]:
    """Return the names of the keys in the token, of which the service may destroy one meanwhile."""
    while True:
        with suppress(ObjectHandleInvalid), open_token_session(world) as session:
            # An unfinished search would outlive the session, and fail when it is collected.
            keys = list(session.get_objects({Attribute.CLASS: ObjectClass.SECRET_KEY}))
            return {key[Attribute.LABEL] for key in keys}


def test_shredding_a_kms_key_destroys_its_key_in_the_hsm(key_stores: KeyStores) -> None:
    """Another key's stays, and works."""
    ended, other = key_stores.create_key("HSMs")["KeyId"], key_stores.create_key("HSMs")["KeyId"]
    assert list_token_labels(key_stores) >= {ended, other}
    key_stores.kms.put_key_policy(KeyId=ended, Policy=SHREDDABLE_POLICY)
    service = key_stores.service
    call_extension_operation(service.endpoint, service.environment, "ShredKey", {"KeyId": ended})
    while ended in list_token_labels(key_stores):
        time.sleep(0.1)
    assert other in list_token_labels(key_stores)
    assert key_stores.kms.encrypt(KeyId=other, Plaintext=MESSAGE)["CiphertextBlob"]


def test_generate_random_uses_the_hsm(key_stores: KeyStores) -> None:
    """External key stores do not support it."""
    made = key_stores.kms.generate_random(NumberOfBytes=32, CustomKeyStoreId=key_stores.get_connected_store("HSMs"))[
        "Plaintext"
    ]
    assert len(made) == 32
    external = {"NumberOfBytes": 32, "CustomKeyStoreId": key_stores.get_connected_store("external keys")}
    assert get_error_code(key_stores.kms.generate_random, **external) == "UnsupportedOperationException"
    missing = {"NumberOfBytes": 32, "CustomKeyStoreId": "cks-1"}
    assert get_error_code(key_stores.kms.generate_random, **missing) == "CustomKeyStoreNotFoundException"
    key_stores.kms.disconnect_custom_key_store(CustomKeyStoreId=key_stores.made["HSMs"])
    away = {"NumberOfBytes": 32, "CustomKeyStoreId": key_stores.made["HSMs"]}
    assert get_error_code(key_stores.kms.generate_random, **away) == "CustomKeyStoreInvalidStateException"


INVALID_CREATE_CASES: dict[str, tuple[dict[str, Any], str]] = {
    "the name of another": (XKS | {"CustomKeyStoreName": "HSMs"}, "CustomKeyStoreNameInUseException"),
    "the URI of another": (XKS, "XksProxyUriInUseException"),
    "a path that the proxy does not have": (
        XKS | {"XksProxyUriPath": "/other/kms/xks/v1"},
        "XksProxyInvalidConfigurationException",
    ),
    "a wrong secret": (
        XKS
        | {"XksProxyUriPath": "/a/kms/xks/v1"}
        | {"XksProxyAuthenticationCredential": CREDENTIAL | {"RawSecretAccessKey": "x" * 43}},
        "XksProxyIncorrectAuthenticationCredentialException",
    ),
    "nobody there": (XKS | {"XksProxyUriEndpoint": "https://absent.example.org"}, "XksProxyUriUnreachableException"),
    "a host that the operator does not know": (
        XKS | {"XksProxyUriEndpoint": "https://metadata.internal"},
        "XksProxyUriUnreachableException",
    ),
    "a name that the certificate does not have": (
        XKS | {"XksProxyUriEndpoint": "https://127.0.0.1"},
        "XksProxyUriUnreachableException",
    ),
    "a VPC endpoint service": (
        XKS | {"XksProxyConnectivity": "VPC_ENDPOINT_SERVICE"},
        "XksProxyVpcEndpointServiceNotFoundException",
    ),
    "a cluster in use": (HSM | {"CloudHsmClusterId": "cluster-f2b3c4d5e6f"}, "CloudHsmClusterInUseException"),
    "no cluster": (HSM | {"CloudHsmClusterId": "cluster-2222222222a"}, "CloudHsmClusterNotFoundException"),
    "a wrong trust anchor": (HSM | {"TrustAnchorCertificate": "x"}, "IncorrectTrustAnchorException"),
}


@pytest.mark.parametrize(("members", "code"), INVALID_CREATE_CASES.values(), ids=INVALID_CREATE_CASES)
def test_an_invalid_key_store_is_refused(key_stores: KeyStores, members: dict[str, Any], code: str) -> None:
    key_stores.get_connected_store("HSMs"), key_stores.get_connected_store("external keys")
    assert get_error_code(key_stores.kms.create_custom_key_store, **{"CustomKeyStoreName": "refused"} | members) == code


INVALID_UPDATE_CASES: dict[str, tuple[str, dict[str, Any], str]] = {
    "to the name of another": ("HSMs", {"NewCustomKeyStoreName": "external keys"}, "CustomKeyStoreNameInUseException"),
    "to no cluster": ("HSMs", {"CloudHsmClusterId": "cluster-2222222222a"}, "CloudHsmClusterNotFoundException"),
    "to an unrelated cluster": (
        "HSMs",
        {"CloudHsmClusterId": "cluster-z2b3c4d5e6f"},
        "CloudHsmClusterNotRelatedException",
    ),
    "to the URI of another": ("external keys", {"XksProxyUriPath": "/copy-0/kms/xks/v1"}, "XksProxyUriInUseException"),
    "to a path that the proxy does not have": (
        "external keys",
        {"XksProxyUriPath": "/other/kms/xks/v1"},
        "XksProxyInvalidConfigurationException",
    ),
    "to nobody": (
        "external keys",
        {"XksProxyUriEndpoint": "https://absent.example.org"},
        "XksProxyUriUnreachableException",
    ),
    "to a VPC endpoint service": (
        "external keys",
        {"XksProxyConnectivity": "VPC_ENDPOINT_SERVICE"},
        "XksProxyVpcEndpointServiceNotFoundException",
    ),
}


@pytest.mark.parametrize(("name", "members", "code"), INVALID_UPDATE_CASES.values(), ids=INVALID_UPDATE_CASES)
def test_an_invalid_update_of_a_key_store_is_refused(
    key_stores: KeyStores, name: str, members: dict[str, Any], code: str
) -> None:
    key_stores.get_unconnected_external_store(0)
    key_stores.get_connected_store("HSMs"), key_stores.get_connected_store("external keys")
    store = key_stores.made[name]
    connected = (
        {"CloudHsmClusterId": HSM["CloudHsmClusterId"]}
        if name == "HSMs"
        else {"XksProxyUriEndpoint": "https://localhost"}
    )
    assert get_error_code(key_stores.kms.update_custom_key_store, CustomKeyStoreId=store, **connected) == (
        "CustomKeyStoreInvalidStateException"
    )
    assert (
        get_error_code(key_stores.kms.delete_custom_key_store, CustomKeyStoreId=store)
        == "CustomKeyStoreInvalidStateException"
    )
    key_stores.kms.disconnect_custom_key_store(CustomKeyStoreId=store)
    assert get_error_code(key_stores.kms.update_custom_key_store, CustomKeyStoreId=store, **members) == code


def test_an_account_can_have_ten_key_stores(key_stores: KeyStores) -> None:
    """They are listed in pages and found by name, until they are deleted."""
    kms = key_stores.kms
    key_stores.get_connected_store("HSMs"), key_stores.get_connected_store("external keys")
    for number in range(8):
        key_stores.get_unconnected_external_store(number)
    more = XKS | {"CustomKeyStoreName": "more", "XksProxyUriPath": "/copy-8/kms/xks/v1"}
    assert get_error_code(kms.create_custom_key_store, **more) == "LimitExceededException"
    first = kms.describe_custom_key_stores(Limit=7)
    rest = kms.describe_custom_key_stores(Marker=first["NextMarker"])
    assert (len(first["CustomKeyStores"]), len(rest["CustomKeyStores"]), rest["Truncated"]) == (7, 3, False)
    (found,) = kms.describe_custom_key_stores(CustomKeyStoreName="copy 7")["CustomKeyStores"]
    assert found["XksProxyConfiguration"]["UriPath"] == "/copy-7/kms/xks/v1"
    for number in range(8):
        kms.delete_custom_key_store(CustomKeyStoreId=key_stores.made.pop(f"copy {number}"))


def test_every_setting_of_a_key_store_can_be_updated(key_stores: KeyStores) -> None:
    """The proxy is tested with the new settings."""
    kms, store = key_stores.kms, key_stores.get_unconnected_external_store(0)
    new = {"XksProxyUriEndpoint": "https://localhost", "XksProxyUriPath": "/copy-1/kms/xks/v1"}
    change = {"CustomKeyStoreId": store, "XksProxyConnectivity": "PUBLIC_ENDPOINT", **new}
    key_stores.proxy.managers = ["WONDERFUL"]
    assert get_error_code(kms.update_custom_key_store, **change) == "XksProxyInvalidResponseException"
    refused = XKS | {"CustomKeyStoreName": "refused", "XksProxyUriPath": "/copy-2/kms/xks/v1"}
    assert get_error_code(kms.create_custom_key_store, **refused) == "XksProxyInvalidResponseException"
    key_stores.proxy.managers = ["ACTIVE"]
    kms.update_custom_key_store(**change, NewCustomKeyStoreName="renamed")
    description = key_stores.describe(store)
    assert description["CustomKeyStoreName"] == "renamed"
    assert description["XksProxyConfiguration"]["UriPath"] == "/copy-1/kms/xks/v1"
    kms.delete_custom_key_store(CustomKeyStoreId=key_stores.made.pop("copy 0"))


def test_errors_of_the_proxy_are_reported(key_stores: KeyStores) -> None:
    """When a key is created or used, and when the key store is connected."""
    kms, proxy, key = key_stores.kms, key_stores.proxy, key_stores.create_key("external keys")
    store, external = key["CustomKeyStoreId"], key["XksKeyConfiguration"]["Id"]
    placed = {"CustomKeyStoreId": store, "Origin": "EXTERNAL_KEY_STORE"}
    assert get_error_code(kms.create_key, **placed, XksKeyId=external) == "XksKeyAlreadyInUseException"
    assert get_error_code(kms.create_key, **placed, XksKeyId="missing") == "XksKeyNotFoundException"
    proxy.disabled.add(proxy.add("disabled"))
    assert get_error_code(kms.create_key, **placed, XksKeyId="disabled") == "XksKeyInvalidConfigurationException"
    assert get_error_code(kms.create_key, **placed | {"CustomKeyStoreId": "cks-1"}, XksKeyId="x") == (
        "CustomKeyStoreNotFoundException"
    )

    proxy.disabled.add(external)
    assert get_error_code(kms.encrypt, KeyId=key["KeyId"], Plaintext=MESSAGE) == "KMSInvalidStateException"
    proxy.disabled.clear()
    proxy.answering = lambda answer: answer | {"ciphertext": "AAAA"}
    assert get_error_code(kms.encrypt, KeyId=key["KeyId"], Plaintext=MESSAGE) == "KMSInvalidStateException"
    proxy.answering = lambda answer: answer

    kms.disconnect_custom_key_store(CustomKeyStoreId=store)
    try:
        for managers, secret, refusing, code in (
            (["UNAVAILABLE"], SECRET, "", "XKS_PROXY_NOT_REACHABLE"),
            (["WONDERFUL"], SECRET, "", "XKS_PROXY_INVALID_RESPONSE"),
            (["ACTIVE"], "x" * 43, "", "INVALID_CREDENTIALS"),
            (["ACTIVE"], SECRET, "AccessDeniedException", "XKS_PROXY_ACCESS_DENIED"),
            (["ACTIVE"], SECRET, "InvalidUriPathException", "XKS_PROXY_INVALID_CONFIGURATION"),
            (["ACTIVE"], SECRET, "DependencyTimeoutException", "XKS_PROXY_TIMED_OUT"),
        ):
            proxy.managers, proxy.secret, proxy.refusing = managers, secret, refusing
            entry = key_stores.connect(store)
            assert (entry["ConnectionState"], entry["ConnectionErrorCode"]) == ("FAILED", code)
            assert (
                get_error_code(kms.connect_custom_key_store, CustomKeyStoreId=store)
                == "CustomKeyStoreInvalidStateException"
            )
            kms.disconnect_custom_key_store(CustomKeyStoreId=store)
    finally:
        proxy.managers, proxy.secret, proxy.refusing = ["ACTIVE"], SECRET, ""


def test_a_proxy_that_fails_is_noticed_without_a_request(key_stores: KeyStores, monkeypatch) -> None:
    store = key_stores.create_key("external keys")["CustomKeyStoreId"]
    monkeypatch.setattr(key_stores.proxy, "managers", ["UNAVAILABLE"])
    event = f'"key_store_not_answering","store":"{store}","reason":"The external key store proxy cannot be reached."'
    wait_until(lambda: event in key_stores.service.read_logs())
    assert "KmsHealthCheck" in {asked["requestMetadata"]["kmsOperation"] for _, asked in key_stores.proxy.asked}


def test_a_credential_can_be_renewed_while_connected(key_stores: KeyStores) -> None:
    """First at the proxy, then here."""
    key = key_stores.create_key("external keys")
    renewed = CREDENTIAL | {"RawSecretAccessKey": "t" * 43}
    update = {"CustomKeyStoreId": key["CustomKeyStoreId"], "XksProxyAuthenticationCredential": renewed}
    assert (
        get_error_code(key_stores.kms.update_custom_key_store, **update)
        == "XksProxyIncorrectAuthenticationCredentialException"
    )
    key_stores.proxy.secret = "t" * 43
    try:
        key_stores.kms.update_custom_key_store(**update)
        assert key_stores.kms.encrypt(KeyId=key["KeyId"], Plaintext=MESSAGE)["CiphertextBlob"]
    finally:
        key_stores.proxy.secret = SECRET
        key_stores.kms.update_custom_key_store(**update | {"XksProxyAuthenticationCredential": CREDENTIAL})


def test_errors_of_the_hsm_are_reported(key_stores: KeyStores) -> None:
    """A wrong password and a missing token."""
    kms, store = key_stores.kms, key_stores.get_connected_store("HSMs")
    kms.disconnect_custom_key_store(CustomKeyStoreId=store)
    kms.update_custom_key_store(CustomKeyStoreId=store, KeyStorePassword="sesame-10")
    entry = key_stores.connect(store)
    assert (entry["ConnectionState"], entry["ConnectionErrorCode"]) == ("FAILED", "INVALID_CREDENTIALS")
    assert f"the custom key store {store} has failed" in str(read_status_json(key_stores.service.data)["problems"])
    kms.disconnect_custom_key_store(CustomKeyStoreId=store)
    kms.update_custom_key_store(
        CustomKeyStoreId=store, KeyStorePassword=PASSWORD, CloudHsmClusterId="cluster-f2b3c4d5e6f"
    )
    assert key_stores.connect(store)["ConnectionState"] == "CONNECTED"
    kms.disconnect_custom_key_store(CustomKeyStoreId=store)
    kms.update_custom_key_store(CustomKeyStoreId=store, CloudHsmClusterId="cluster-a2b3c4d5e6f")
    absent = HSM | {"CloudHsmClusterId": "cluster-z2b3c4d5e6f", "TrustAnchorCertificate": "another"}
    other = kms.create_custom_key_store(CustomKeyStoreName="absent", **absent)["CustomKeyStoreId"]
    entry = key_stores.connect(other)
    assert (entry["ConnectionState"], entry["ConnectionErrorCode"]) == ("FAILED", "CLUSTER_NOT_FOUND")
    kms.disconnect_custom_key_store(CustomKeyStoreId=other)
    kms.delete_custom_key_store(CustomKeyStoreId=other)
    assert get_error_code(kms.delete_custom_key_store, CustomKeyStoreId=other) == "CustomKeyStoreNotFoundException"


def test_a_service_without_key_stores_has_an_empty_list(tmp_path: Path) -> None:
    """Named ones do not exist, and a new one cannot be connected."""
    with running_keystead(tmp_path / "data") as service:
        kms = service.create_client()
        named = {"CustomKeyStoreId": "cks-1234567890abcdef0"}
        assert kms.describe_custom_key_stores()["CustomKeyStores"] == []
        for ask, more in (
            (kms.describe_custom_key_stores, {}),
            (kms.connect_custom_key_store, {}),
            (kms.disconnect_custom_key_store, {}),
            (kms.update_custom_key_store, {"NewCustomKeyStoreName": "other"}),
            (kms.delete_custom_key_store, {}),
            (kms.create_key, {"Origin": "AWS_CLOUDHSM"}),
            (kms.generate_random, {"NumberOfBytes": 8}),
        ):
            assert get_error_code(ask, **named, **more) == "CustomKeyStoreNotFoundException"
        create = kms.create_custom_key_store
        assert get_error_code(create, CustomKeyStoreName="new", **HSM) == "CloudHsmClusterNotFoundException"
        assert get_error_code(create, CustomKeyStoreName="new", **XKS) == "XksProxyUriUnreachableException"


def test_the_key_that_encrypts_key_stores_is_replaced(key_stores: KeyStores) -> None:
    """By the command for all such keys, while the service works."""
    key, directory = key_stores.create_key("external keys"), key_stores.service.data / "keystores"

    def keys() -> set[bytes]:
        while True:
            with suppress(FileNotFoundError):  # the service removed a file after it was listed
                return {path.read_bytes() for path in directory.glob("key-stores.key*")}

    before = keys()
    ended = run_keystead_command(
        "principal", "replace-keys", "--only", "key-stores", "--data", str(key_stores.service.data)
    )
    assert ended.returncode == 0, ended.stderr
    while len(keys()) > 1 or keys() == before:
        time.sleep(0.05)
    key_stores.service.find_process("keystores").kill()
    patient = key_stores.service.create_client(retries={"mode": "standard", "total_max_attempts": 10})
    assert patient.encrypt(KeyId=key["KeyId"], Plaintext=MESSAGE)["KeyId"] == key["Arn"]


@pytest.mark.real_processes
def test_a_quorum_revives_a_held_key_in_an_hsm(tmp_path: Path) -> None:
    data = tmp_path / "data"
    with use_moving_clock(tmp_path / "clock") as clock, running_key_stores(tmp_path) as stores:
        kms, service = stores.kms, stores.service
        key = stores.create_key("HSMs")["KeyId"]
        blob = kms.encrypt(KeyId=key, Plaintext=MESSAGE)["CiphertextBlob"]
        kms.put_key_policy(KeyId=key, Policy=SHREDDABLE_POLICY)
        rule = {"KeyId": key, "UnusedInDays": 7}
        call_extension_operation(service.endpoint, service.environment, "PutShreddingRule", rule)
        clock.advance(8 * DAY_MS)
        wait_until(lambda: get_outcome(kms.describe_key, KeyId=key) == "NotFoundException")
        options = ("--data", str(data), "--sign-with", str(data / "operator/operator_key"))
        result = run_keystead_command("domain", "request", *options, "undelete-keys", key)
        assert result.returncode == 0, result.stderr
        kms.enable_key(KeyId=key)
        assert retry_until_success(lambda: kms.decrypt(CiphertextBlob=blob))["Plaintext"] == MESSAGE
