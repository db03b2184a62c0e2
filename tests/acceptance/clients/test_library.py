"""The client library, with the jobs that the guide grants."""

import logging
import os
import pickle
import subprocess
import sys
import tomllib
import uuid
import zipfile
from collections import Counter
from logging.handlers import BufferingHandler
from types import SimpleNamespace

import aws_encryption_sdk
import boto3
import botocore.session
import pytest
from botocore.config import Config
from botocore.exceptions import ClientError, EndpointConnectionError

import keystead
import keystead_client
from keystead_client import BatchError, DecryptionError, NoKeyError, Tenants
from keystead_client._clients import create_clients
from keystead_client._messages import _TenantKey
from tests.acceptance.probes import wait_until
from tests.acceptance.service import REPOSITORY, run_keystead_command

pytestmark = [pytest.mark.slow, pytest.mark.xdist_group("library")]

PREFIX = f"library-{uuid.uuid4().hex}/"
CONTEXT = {"column": "card"}
SIZES = (0, 1, 4096, 4097)
JOBS = {"shop": ("create", "encrypt", "decrypt"), "creator": ("create",), "eraser": ("erase",)}


@pytest.fixture(scope="module")
def profiles(service, tmp_path_factory):
    folder = tmp_path_factory.mktemp("profiles")
    for name, jobs in JOBS.items():
        options = [f"--job={job}" for job in jobs] + [f"--output={folder / name}", f"--data={service.data}"]
        granted = run_keystead_command("access", "grant", f"library-{name}", "--key", f"{PREFIX}*", *options)
        assert granted.returncode == 0, granted.stderr
    return folder


@pytest.fixture(autouse=True)
def empty_environment(monkeypatch, tmp_path):
    for name in [name for name in os.environ if name.startswith("AWS_")]:
        monkeypatch.delenv(name)
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.setenv("AWS_EC2_METADATA_DISABLED", "true")


@pytest.fixture(scope="module")
def loader():
    """Sessions that share a loader read the service models only once."""
    return botocore.session.Session().get_component("data_loader")


@pytest.fixture
def open_session(profiles, loader):
    def open_session(name):
        session = botocore.session.Session(profile=f"library-{name}")
        session.set_config_variable("config_file", str(profiles / name))
        session.register_component("data_loader", loader)
        return boto3.Session(botocore_session=session)

    return open_session


@pytest.fixture
def shop(open_session):
    """Return the library for the application, and the operations that it has sent."""
    session, sent = open_session("shop"), Counter()
    session.events.register("before-call", lambda model, **_: sent.update([model.name]))
    return SimpleNamespace(tenants=Tenants(PREFIX, session=session), sent=sent)


@pytest.fixture
def root(service, monkeypatch):
    with monkeypatch.context() as patch:
        for name, value in service.environment.items():
            patch.setenv(name, value)
        return Tenants(PREFIX)


@pytest.fixture
def tenant(shop):
    name = uuid.uuid4().hex
    shop.tenants.create(name)
    return name


def repeat_first_request(session, operation):
    """Make boto3 send a request again after it has succeeded, as it does when the response is lost."""
    session.events.register_first(f"needs-retry.*.{operation}", lambda attempts, **_: 0 if attempts == 1 else None)


def test_a_value_opens_only_for_its_tenant_and_context(service, shop, tenant):
    tenants, other, twin = shop.tenants, f"{tenant}-other", f"{tenant}-twin"
    tenants.create(other)
    service.create_client().create_alias(AliasName=f"alias/{PREFIX}{twin}", TargetKeyId=tenants.create(tenant))
    for size in SIZES:
        plaintext = os.urandom(size)
        shop.sent.clear()
        blob = tenants.encrypt(tenant, plaintext, context=CONTEXT)
        assert tenants.decrypt(tenant, blob, context=CONTEXT) == plaintext
        assert shop.sent.total() == 2
        for name, context in (
            *((other, CONTEXT), (twin, CONTEXT)),
            *((tenant, None), (tenant, {"column": "name"}), (tenant, CONTEXT | {"row": "1"})),
        ):
            with pytest.raises(DecryptionError):
                tenants.decrypt(name, blob, context=context)


def test_a_damaged_value_is_no_other_error_and_logs_nothing(shop, tenant, monkeypatch):
    log = BufferingHandler(capacity=sys.maxsize)
    log.setLevel(logging.WARNING)
    monkeypatch.setattr(logging.getLogger("aws_encryption_sdk"), "handlers", [log])
    for size in (5, 5000):
        blob = shop.tenants.encrypt(tenant, bytes(size))
        positions = {*range(0, min(len(blob), 400), 7), len(blob) - 1}
        flipped = [blob[:at] + bytes([blob[at] ^ 0x80]) + blob[at + 1 :] for at in positions]
        damaged = [*flipped, b"", blob[:3], blob[:50], blob[:-1], blob + b"\0", bytes(7000)]
        with pytest.raises(BatchError) as raised:
            shop.tenants.decrypt_many((tenant, value) for value in damaged)
        assert raised.value.results == {}
        assert {type(error) for error in raised.value.errors.values()} == {DecryptionError}
    assert not log.buffer


def test_plain_aws_clients_read_and_write_the_same_values(shop, tenant, open_session):
    session, arn = open_session("shop"), shop.tenants.create(tenant)
    small = shop.tenants.encrypt(tenant, b"4111", context=CONTEXT)
    opened = session.client("kms").decrypt(CiphertextBlob=small, EncryptionContext=CONTEXT | {"tenant": tenant})
    assert opened["Plaintext"] == b"4111"
    sdk = aws_encryption_sdk.EncryptionSDKClient()
    keys = aws_encryption_sdk.StrictAwsKmsMasterKeyProvider(key_ids=[arn], botocore_session=session._session)  # noqa: SLF001
    assert sdk.decrypt(source=shop.tenants.encrypt(tenant, bytes(5000)), key_provider=keys)[0] == bytes(5000)
    # This is how the example of 0.12 encrypted values of every size.
    message, _ = sdk.encrypt(source=b"3 anvils", key_provider=keys, encryption_context={"tenant": tenant})
    assert shop.tenants.decrypt(tenant, message) == b"3 anvils"
    assert shop.tenants.decrypt_many([(tenant, message)]) == [b"3 anvils"]


def test_create_survives_a_retry_without_other_jobs_and_never_rotates(service, open_session, root):
    session, kms = open_session("creator"), service.create_client()
    repeat_first_request(session, "CreateKey")
    arn = Tenants(PREFIX, session=session).create("repeated", tags={"plan": "free"})
    assert root.create("repeated") == arn
    assert len(kms.list_key_rotations(KeyId=arn, IncludeKeyMaterial="ALL_KEY_MATERIAL")["Rotations"]) == 1
    assert kms.list_resource_tags(KeyId=arn)["Tags"] == [{"TagKey": "plan", "TagValue": "free"}]
    kms.schedule_key_deletion(KeyId=arn)
    with pytest.raises(ClientError, match="AlreadyExistsException"):
        root.create("repeated")


def test_only_a_tombstone_makes_a_missing_key_an_erased_one(service, shop, tenant, root, open_session):
    kms, renamed = service.create_client(), f"{tenant}-renamed"
    arn, _ = shop.tenants.create(tenant), shop.tenants.create(renamed)
    blobs = {name: [shop.tenants.encrypt(name, bytes(size)) for size in (5, 5000)] for name in (tenant, renamed)}
    kms.delete_alias(AliasName=f"alias/{PREFIX}{renamed}")
    with pytest.raises(ClientError, match="AccessDenied"):
        shop.tenants.erase(tenant)
    eraser = Tenants(PREFIX, session=open_session("eraser"))
    assert eraser.erase(tenant) == arn

    def find_error(tenants, name, blob):
        try:
            tenants.decrypt(name, blob)
        except NoKeyError as error:
            return pickle.loads(pickle.dumps(error))  # noqa: S301

    for name, tenants, is_erased in ((tenant, root, True), (tenant, shop.tenants, False), (renamed, root, False)):
        for blob in blobs[name]:
            wait_until(lambda: find_error(tenants, name, blob))  # noqa: B023
            error = find_error(tenants, name, blob)
            assert (error.tenant, error.erased, "erased" in str(error)) == (name, is_erased, is_erased)
    for size in SIZES:
        with pytest.raises(NoKeyError):
            shop.tenants.encrypt(tenant, bytes(size))
    with pytest.raises(NoKeyError):
        eraser.erase(tenant)
    assert shop.tenants.create(tenant) != arn
    for blob in blobs[tenant]:
        with pytest.raises(DecryptionError):
            shop.tenants.decrypt(tenant, blob)


def test_erase_survives_a_retry(shop, tenant, open_session):
    session, arn = open_session("eraser"), shop.tenants.create(tenant)
    repeat_first_request(session, "ShredKey")
    assert Tenants(PREFIX, session=session).erase(tenant) == arn


def test_a_key_that_only_loses_its_name_does_not_pass_for_erased(service, shop, tenant, open_session):
    def delete_name(**_):
        service.create_client().delete_alias(AliasName=f"alias/{PREFIX}{tenant}")

    session, arn = open_session("eraser"), shop.tenants.create(tenant)
    session.events.register("before-call.*.ShredKey", delete_name)
    with pytest.raises(ClientError, match=f"(?s)AccessDenied.*The key is {arn}"):
        Tenants(PREFIX, session=session).erase(tenant)


def test_denials_and_outages_are_the_errors_of_boto3(shop, tenant, open_session):
    def fail(request, **_):
        raise EndpointConnectionError(endpoint_url=request.url)

    session = open_session("shop")
    session.events.register("request-created", fail)
    denied, cut_off = Tenants(PREFIX, session=open_session("eraser")), Tenants(PREFIX, session=session)
    for size in (5, 5000):
        blob = shop.tenants.encrypt(tenant, bytes(size))
        for tenants, error in ((denied, ClientError), (cut_off, EndpointConnectionError)):
            for call in (tenants.encrypt, tenants.decrypt):
                with pytest.raises(error, match=r"AccessDenied|Could not connect"):
                    call(tenant, blob)
        with pytest.raises(BatchError, match="AccessDenied"):
            denied.decrypt_many([(tenant, blob)])
        with pytest.raises(EndpointConnectionError):
            cut_off.decrypt_many([(tenant, blob)])


@pytest.mark.parametrize(
    ("tenant_count", "count", "size", "batches"),
    [(50, 1000, 8, 1), (2, 1001, 8, 2), (65, 130, 8, 2), (1, 200, 4096, 2)],
)
def test_many_values_take_few_batches(shop, tenant_count, count, size, batches):
    for number in range(tenant_count):
        shop.tenants.create(f"many-{number}")
    items = [(f"many-{row % tenant_count}", os.urandom(size), {"row": str(row)}) for row in range(count)]
    shop.sent.clear()
    blobs = shop.tenants.encrypt_many(iter(items), context=CONTEXT)
    encrypted = [(name, blob, pairs) for (name, _, pairs), blob in zip(items, blobs, strict=True)]
    assert shop.tenants.decrypt_many(encrypted, context=CONTEXT) == [plaintext for _, plaintext, _ in items]
    assert shop.sent == {"EncryptBatch": batches, "DecryptBatch": batches}
    assert shop.tenants.decrypt(items[1][0], blobs[1], context=CONTEXT | {"row": "1"}) == items[1][1]


def test_a_failed_item_is_no_result(shop, tenant):
    assert shop.tenants.encrypt_many([]) == []
    with pytest.raises(BatchError) as raised:
        shop.tenants.encrypt_many([(name, b"s" * size) for size in SIZES for name in ("nobody", tenant)])
    assert {at: type(error) for at, error in raised.value.errors.items()} == dict.fromkeys((0, 2, 4, 6), NoKeyError)
    blobs = raised.value.results.values()
    assert shop.tenants.decrypt_many((tenant, blob) for blob in blobs) == [b"s" * size for size in SIZES]
    with pytest.raises(BatchError) as raised:
        shop.tenants.decrypt_many((name, blob) for blob in blobs for name in ("nobody", tenant))
    assert list(raised.value.results) == [1, 3, 5, 7]
    assert "sss" not in repr(raised.value)


def test_a_value_opens_only_for_its_prefix(shop, tenant, open_session):
    staging = Tenants(f"{PREFIX}staging/", session=open_session("shop"))
    staging.create(tenant)
    with pytest.raises(BatchError) as raised:
        staging.decrypt_many((tenant, shop.tenants.encrypt(tenant, bytes(size))) for size in SIZES)
    assert [type(error) for error in raised.value.errors.values()] == [DecryptionError] * len(SIZES)


def test_a_small_value_is_no_data_key(shop, tenant):
    """Whoever knows one value of 32 bytes, and has its ciphertext, could otherwise forge any other without access."""
    known = uuid.uuid4().hex.encode()
    stored = {"KeyId": "any", "Plaintext": known, "CiphertextBlob": shop.tenants.encrypt(tenant, known)}
    key = _TenantKey(key_id="any")
    key.generate = lambda *_: stored
    suites = aws_encryption_sdk.Algorithm
    for suite in (suites.AES_256_GCM_HKDF_SHA512_COMMIT_KEY, suites.AES_256_GCM_HKDF_SHA512_COMMIT_KEY_ECDSA_P384):
        sdk = aws_encryption_sdk.EncryptionSDKClient()
        forged, _ = sdk.encrypt(source=b"forged", key_provider=key, algorithm=suite)
        with pytest.raises(DecryptionError):
            shop.tenants.decrypt(tenant, forged)


def test_unusable_arguments_send_nothing(shop):
    for name in ("", "a b", "a\n", "a*", "a" * 250):
        with pytest.raises(ValueError, match="cannot be the name"):
            shop.tenants.create(name)
    for context in ({"Tenant": "other"}, {"aws-crypto-public-key": "x"}):
        with pytest.raises(ValueError, match="choose another name"):
            shop.tenants.encrypt("acme", b"4111", context=context)
    for item in (("acme", "4111"), ("acme", 4111), ("acme", b"4111", {"row": 1}), ("acme",), b"4111"):
        with pytest.raises(TypeError) as raised:
            shop.tenants.encrypt_many([("acme", b"fine"), item])
        assert "4111" not in str(raised.value)
    for name in (0, 7, uuid.uuid4()):
        with pytest.raises(TypeError, match="must be a string"):
            shop.tenants.create(name)
    for prefix in ("", "tenant/*", "alias/tenant/"):
        with pytest.raises(ValueError, match="write it like"):
            Tenants(prefix)
    assert not shop.sent


def test_a_session_without_an_endpoint_is_refused():
    with pytest.raises(ValueError, match="no endpoint is set"):
        Tenants(PREFIX, session=boto3.Session("id", "secret", region_name="us-east-1"))
    with pytest.raises(ValueError, match="set AWS_PROFILE"):
        Tenants(PREFIX, session=boto3.Session("id", "secret"))


@pytest.mark.parametrize(
    ("variables", "reason"),
    [
        ({"AWS_ENDPOINT_URL_KMS": "http://keys.example:7600"}, "unencrypted"),
        ({"AWS_USE_DUALSTACK_ENDPOINT": "true"}, "no endpoint is set"),
    ],
)
def test_an_endpoint_that_would_disclose_plaintexts_is_refused(variables, reason, monkeypatch):
    for name, value in variables.items():
        monkeypatch.setenv(name, value)
    with pytest.raises(ValueError, match=reason):
        Tenants(PREFIX, session=boto3.Session("id", "secret", region_name="cn-north-1"))


@pytest.mark.parametrize(("endpoint", "uses_proxy"), [("http://127.0.0.1:7600", False), ("https://keys.example", True)])
def test_only_encrypted_requests_take_a_proxy(endpoint, uses_proxy, monkeypatch):
    for name in [name for name in os.environ if name.lower().endswith("_proxy")]:
        monkeypatch.delenv(name)
    for name in ("http_proxy", "https_proxy"):
        monkeypatch.setenv(name, "http://proxy.example:3128")
    monkeypatch.setenv("AWS_ENDPOINT_URL_KMS", endpoint)
    for client in create_clients(boto3.Session("id", "secret", region_name="us-east-1")):
        proxy = client._endpoint.http_session._proxy_config.proxy_url_for(endpoint)  # noqa: SLF001 - no public way
        assert (proxy is not None) == uses_proxy


def test_both_clients_take_the_proxy_of_their_session(monkeypatch):
    monkeypatch.setenv("AWS_ENDPOINT_URL_KMS", "https://keys.example")
    proxies = {"https": "http://proxy.example:3128"}
    core = botocore.session.Session()
    core.set_default_client_config(Config(proxies=proxies))
    clients = create_clients(boto3.Session("id", "secret", region_name="us-east-1", botocore_session=core))
    assert [client.meta.config.proxies for client in clients] == [proxies, proxies]


def test_the_variables_of_a_trial_do_not_replace_the_chosen_profile(tmp_path, monkeypatch):
    config = tmp_path / "config"
    config.write_text("[profile shop]\naws_access_key_id = SHOP\naws_secret_access_key = secret\n[profile keyless]\n")
    monkeypatch.setenv("AWS_CONFIG_FILE", str(config))
    monkeypatch.setenv("AWS_ENDPOINT_URL_KMS", "http://127.0.0.1:7600")
    monkeypatch.setenv("AWS_DEFAULT_REGION", "us-east-1")
    monkeypatch.setenv("AWS_SECRET_ACCESS_KEY", "secret")

    def connect(profile, access_key):
        monkeypatch.setenv("AWS_PROFILE", profile)
        monkeypatch.setenv("AWS_ACCESS_KEY_ID", access_key)
        return Tenants(PREFIX)

    connect("shop", "SHOP")
    connect("keyless", "ROOT")
    with pytest.raises(ValueError, match="different credentials"):
        connect("shop", "ROOT")


def test_the_wheel_works_without_the_server_and_turns_on_no_plugin(tmp_path, profiles):
    project = tomllib.loads((REPOSITORY / "client/pyproject.toml").read_text())["project"]
    assert project["version"] == keystead.__version__
    assert sorted(keystead_client.__all__) == ["BatchError", "DecryptionError", "NoKeyError", "Tenants"]
    build = [sys.executable, "-m", "hatchling", "build", "--target", "wheel", "--directory", tmp_path]
    subprocess.run(build, cwd=REPOSITORY / "client", check=True, capture_output=True)
    with zipfile.ZipFile(next(tmp_path.glob("*.whl"))) as wheel:
        assert "keystead_client/py.typed" in wheel.namelist()
        assert not any(name.endswith("entry_points.txt") for name in wheel.namelist())
        wheel.extractall(tmp_path)
    program = f"""
import sys
sys.modules["keystead"] = sys.modules["pytest"] = None
import keystead_client
assert keystead_client.__file__.startswith({str(tmp_path)!r})
tenants = keystead_client.Tenants({PREFIX!r})
tenants.create("wheel")
assert tenants.decrypt("wheel", tenants.encrypt("wheel", bytes(5000))) == bytes(5000)
"""
    profile = {"AWS_CONFIG_FILE": str(profiles / "shop"), "AWS_PROFILE": "library-shop"}
    subprocess.run([sys.executable, "-c", program], cwd=tmp_path, env=os.environ | profile, check=True)
