"""A pod's configuration follows the chart's values, and keeps the rest of what the installation began with."""

import re
from pathlib import PurePath

import pytest

from keystead.core.throttling import describe_quota
from keystead.errors import UsageError
from keystead.host.config.pod_values import FetcherValues, PodValues, configure_pod
from tests.unit.bootstrap.pod.mounts import build_initial_files

INITIAL = build_initial_files(strict=False, most_keys=7, request_quotas=("CreateKey=3",))
DATABASE_CLIENTS = ("coordinator", "authentication", "authentication-1", "cryptography", "kmip")


def configure(service, initial=INITIAL, **values):
    return configure_pod(service, PodValues(**values), initial)


def test_pods_and_services_that_are_added_later_reach_each_other():
    services = (*DATABASE_CLIENTS, "identity", "module-1", "module-2", "module-3")
    pods = {f"keystead-{service}": configure(service, modules=3, events=True) for service in services}
    for files in pods.values():
        wanted = {(peer.name, service) for peer in files["link"].peers for service in peer.services}
        assert all(service in pods[host]["link"].offers for host, service in wanted)
        assert set(re.findall(r"/run/keystead/link/([\w-]+)/([\w-]+)", str(files["role"]))) <= wanted
    region = pods["keystead-cryptography"]["role"].regions[0]
    assert len(region.modules) == len(region.remote_events) == 3


def test_an_added_module_is_like_the_first_but_has_its_own_paths():
    module = configure("module-3", modules=3)["role"]
    assert not module.strict
    assert "module-1" not in str(module)


def test_an_added_kmip_service_has_the_limits_of_the_front_end():
    kmip = configure("kmip")["role"]
    assert (kmip.most_keys, kmip.request_quotas) == (7, {"CreateKey": 3})


@pytest.mark.parametrize("rate", [20, "inf"])
@pytest.mark.parametrize(
    ("service", "quota"), [("cryptography", "CreateAlias"), ("authentication", "StsRequests"), ("kmip", "KmipChanges")]
)
def test_the_value_that_a_throttling_error_advises_raises_only_that_quota(service, quota, rate):
    ((workload, field, name),) = re.findall(r"(\w+)\.config\.(\w+)\.(\w+)=RATE", describe_quota(quota, 5, service))
    configuration = configure(workload, config={"role": {field: {name: rate}}})["role"]
    assert configuration.request_quotas == {"CreateKey": 3, quota: float(rate)}


def test_edits_of_the_config_map_stay_unless_a_value_replaces_them():
    edited = INITIAL | {"coordinator.toml": b"rotation_age = 5\nnotify_after = 6\n" + INITIAL["coordinator.toml"]}
    coordinator = configure("coordinator", edited, config={"role": {"notify_after": 7}})["role"]
    assert (coordinator.rotation_age, coordinator.notify_after) == (5, 7)


@pytest.mark.parametrize("service", DATABASE_CLIENTS)
@pytest.mark.parametrize("url", ["", "postgresql://keystead@moved/keystead"])
def test_a_service_and_commands_in_its_pod_use_its_own_password_file(service, url):
    passfile = f"/var/lib/keystead/{service.removesuffix('-1')}/pgpass"
    expected = f"{url or 'postgresql://keystead@db/keystead'}?passfile={passfile}"
    assert configure(service, database_url=url)["installation"].repository == expected


@pytest.mark.parametrize("service", ["module-2", "authentication", "authentication-1"])
def test_every_trail_is_archived_and_its_archiver_is_monitored(service):
    files = configure(service, archives=("s3://new",), metrics=True)
    assert PurePath(files["role"].audit_listen.removeprefix("unix:")).match(files["audit"].trails)
    assert files["metrics"].processes.keys() == {service, "link", "audit"}
    assert files["link"].probed.keys() == {"role", "link", "audit", "metrics"}


def test_the_initial_archive_is_only_the_default():
    initial = build_initial_files(audit_archives=("s3://old",))
    assert configure("module-1", initial, archives=())["audit"].destinations == ["s3://old"]
    assert configure("module-1", initial, archives=("s3://new",))["audit"].destinations == ["s3://new"]
    assert not configure("module-1", initial)["role"].archiver


@pytest.mark.parametrize("service", ["cryptography", "identity", "kmip"])
def test_a_service_trusts_the_proxies_of_the_chart(service):
    assert configure(service, trusted_proxies=("192.0.2.0/28",))["role"].trusted_proxies == ["192.0.2.0/28"]


@pytest.mark.parametrize(
    ("values", "message"),
    [
        ({"archives": ()}, "archiver.destinations"),
        ({"fetcher": FetcherValues()}, "fetcher.hosts"),
        ({"config": {"role": {"audit_kept": 1}}}, "unknown field `audit_kept`"),
        ({"config": {"role": {"audit_keep": -1}}}, "audit_keep"),
        ({"config": {"role": {"cache_mib": "64Mi"}}}, "cache_mib"),
        ({"config": {"role": {"request_quotas": 20}}}, "request_quotas"),
        ({"config": {"role": {"regions": []}}}, "the chart itself sets regions"),
    ],
)
def test_unusable_values_are_rejected(values, message):
    with pytest.raises(UsageError, match=message):
        configure("authentication", **values)
