"""The first container of a pod."""

from base64 import b64decode
from pathlib import Path

import pytest

from keystead.admin.common.kubernetes import build_first_files, list_mount_options
from keystead.backup.full.create import _list_files
from keystead.bootstrap.pod.prepare import decode_values, prepare_pod
from keystead.bootstrap.pod.volumes import read_files
from keystead.errors import NotFoundError, UsageError
from keystead.host.config import schema
from keystead.host.config.pod_values import FetcherValues, PodValues
from keystead.host.config.toml_io import load
from keystead.primitives.openssh import OperatorKey, OperatorPublicKey
from tests.unit.bootstrap.pod.mounts import DOMAIN, create_mounts

FIRST_FILES = {
    "state/keystead-module-1.root-slot-1": b"first",
    "state/keystead-module-10.root-slot-2": b"of another pod",
    "state/keystead-authentication.operator_key": b"first",
    "state/keystead-authentication.credentials.key": b"first",
}


def start(root, service, files=FIRST_FILES, *, has_run=False, **values):
    """Prepare a pod, and return the files on its volume."""
    create_mounts(root, service, files)
    prepare_pod(root, service, PodValues(**values), lambda _: has_run)
    return read_files(root / "volumes/state")


def test_a_volume_gets_its_own_first_files_once(tmp_path):
    assert start(tmp_path, "module-1") == {"root-slot-1": b"first", "filled": b""}
    secret = tmp_path / "volumes/state/root-slot-1"
    assert secret.stat().st_mode & 0o777 == 0o600
    secret.unlink()
    assert start(tmp_path, "module-1") == {"filled": b""}


def test_a_module_that_has_run_before_never_gets_its_first_files_again(tmp_path):
    assert start(tmp_path, "module-1", has_run=True) == {"pin": DOMAIN.encode(), "filled": b""}


def test_an_added_module_is_pinned_to_the_domain(tmp_path):
    assert start(tmp_path, "module-3", modules=3) == {"pin": DOMAIN.encode(), "filled": b""}


def test_a_replaced_authentication_service_gets_a_new_key_and_keeps_it(tmp_path):
    files = start(tmp_path, "authentication", has_run=True)
    assert files.keys() == {"operator_key", "operator_key.pub", "filled"}
    OperatorKey.load(files["operator_key"])
    assert start(tmp_path, "authentication", has_run=True) == files


def test_a_single_authentication_service_does_not_start_without_its_users(tmp_path):
    with pytest.raises(NotFoundError, match="no other pod has a copy"):
        start(tmp_path, "authentication", {}, authentication_replicas=1)
    assert not read_files(tmp_path / "volumes/state")


def test_an_authentication_service_gets_the_current_password_at_every_start(tmp_path):
    for password in (b"old", b"new"):
        assert start(tmp_path, "authentication", {"password/pgpass": password})["pgpass"] == password


def test_a_pod_does_not_start_with_only_some_documents(tmp_path):
    size = {"configuration/domain-size.json": b'{"documents": 2, "config_maps": 12}'}
    with pytest.raises(NotFoundError, match=r"only 1 of the domain's 2 documents.*at least 12"):
        start(tmp_path, "module-1", size)
    assert not read_files(tmp_path / "volumes/domain")


def test_the_coordinators_key_stays_off_its_volume(tmp_path):
    for _ in range(2):  # a kubelet can run the container again
        assert start(tmp_path, "coordinator", {"state/operator_key": b"key"})["operator_key"] == b"key"
    link = tmp_path / "volumes/domain/coordinator/operator_key"
    assert link.readlink() == Path("/etc/keystead-coordinator/operator_key")


def test_commands_in_the_coordinators_pod_reach_every_module(tmp_path):
    start(tmp_path, "coordinator", modules=3)
    coordinator = load(tmp_path / "etc/keystead/role.toml", schema.CoordinatorConfiguration)
    sockets = sorted((tmp_path / "run/keystead/data/run").iterdir())
    assert [f"unix:{path.readlink()}" for path in sockets] == [coordinator.listen, *coordinator.modules]
    assert len(coordinator.modules) == 3


@pytest.mark.parametrize("service", ["module-1", "authentication"])
def test_a_service_trusts_the_key_of_its_own_archiver(tmp_path, service):
    start(tmp_path, service, {"configuration/audit.pub": b"of keystead init"}, archives=("s3://trails",))
    key = OperatorKey.load((tmp_path / "volumes/archiver-key/operator_key").read_bytes())
    assert OperatorPublicKey.from_line((tmp_path / "etc/keystead/audit.pub").read_text()) == key.public_key


def test_an_archiver_gets_its_old_files_but_not_what_its_links_name(tmp_path):
    start(tmp_path, "module-1")
    directory = tmp_path / "volumes/state/archiver"
    directory.mkdir(mode=0o700)
    (directory / "position").touch(mode=0o600)
    (directory / "link").symlink_to("../root-slot-1")
    start(tmp_path, "module-1", archives=("s3://trails",))
    modes = {path.name: path.stat().st_mode & 0o777 for path in (directory, *directory.iterdir())}
    assert modes == {"archiver": 0o770, "position": 0o660, "link": 0o600}


def test_a_backup_leaves_out_the_files_that_only_the_archiver_can_read(tmp_path):
    start(tmp_path, "authentication", archives=("syslog+tls://collector",))
    volume = (tmp_path / "volumes/state").rename(tmp_path / "authentication")
    (volume / "archiver/position").touch()
    assert {path.parent for path in _list_files(volume)} == {volume}


def test_the_fetcher_gets_the_hosts_authorities_and_tokens_of_the_chart(tmp_path):
    tokens = {"[2001:db8::1]:6443": "/tokens/b"}
    values = FetcherValues(("login.example",), "private", ("/seed/cluster/ca.crt",), tokens)
    start(tmp_path, "authentication", {"cluster/ca.crt": b"the cluster's"}, fetcher=values)
    fetcher = load(tmp_path / "etc/keystead/fetcher.toml", schema.IssuerKeyFetcherConfiguration)
    assert (fetcher.hosts, fetcher.bearer_token_files) == (["login.example", *tokens], tokens)
    assert (tmp_path / fetcher.authorities.lstrip("/")).read_text() == "private\nthe cluster's"


def test_values_of_another_version_are_rejected():
    with pytest.raises(UsageError, match="chart and image of one version"):
        decode_values('{"future": 1}')


def test_large_first_files_arrive_whole_or_not_at_all(tmp_path):
    files = {"small": b"s", "medium": b"m" * 600_000, "other": b"o" * 700_000, "large": bytes(range(251)) * 8_000}
    secrets = build_first_files("module-1", files)
    assert list_mount_options(secrets) == ["--set", f"firstFilesSecrets={len(secrets)}"]
    assert max(len(str(secret)) for secret in secrets) < 1024 * 1024
    mounted = {f"state/{name}": b64decode(text) for secret in secrets for name, text in secret["data"].items()}
    with pytest.raises(NotFoundError, match=f"firstFilesSecrets to at least {len(secrets)}"):
        start(tmp_path, "module-1", dict(list(mounted.items())[:-1]))
    assert not read_files(tmp_path / "volumes/state")
    assert start(tmp_path, "module-1", mounted) == files | {"filled": b""}
