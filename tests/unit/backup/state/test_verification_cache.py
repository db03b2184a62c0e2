"""When a command may skip versions of the domain."""

import shutil

import pytest

from keystead.admin.domain.documents import DomainDocumentLocation, read_domain
from keystead.backup.state import verification_cache
from keystead.backup.state.verification_cache import CACHE_FILE
from keystead.core.domain import checkpoints
from keystead.core.domain.change_request import AddDomainKey
from keystead.errors import ForbiddenError
from keystead.host.data_directory import DataDirectory, Installation
from keystead.host.system import HostDisk
from tests.simulators.modules import ACCOUNT, ModuleDomain


class Host:
    def __init__(self, data, monkeypatch):
        self.data = data
        self.monkeypatch = monkeypatch
        self.domain = ModuleDomain().install_domain_key()
        data.mkdir(mode=0o700)
        for version in (0, 1):
            self.domain.publish(HostDisk(data / "domain"), version)
        DataDirectory(data).complete_initialization(Installation(ACCOUNT, "us-east-1", self.domain.state.domain.hex()))

    def add_version(self):
        self.domain.change(AddDomainKey())
        self.domain.publish(HostDisk(self.data / "domain"), self.domain.state.version)

    def count_verified_versions(self):
        """Act as a new command that reads the domain twice."""
        verified = []
        verify = checkpoints.verify_next_domain_token

        def verify_and_count(*arguments):
            verified.append(arguments)
            return verify(*arguments)

        with self.monkeypatch.context() as patch:
            patch.setattr(verification_cache, "_histories", {})
            patch.setattr(verification_cache, "_own_tokens", {})
            patch.setattr(checkpoints, "verify_next_domain_token", verify_and_count)
            for _ in range(2):
                found = read_domain(DomainDocumentLocation(data=self.data))
                assert (found.state, found.hash) == (self.domain.state, self.domain.hash)
        return len(verified)


@pytest.fixture
def host(tmp_path, monkeypatch):
    monkeypatch.setattr(verification_cache, "MIN_CACHED_VERSION", 1)
    host = Host(tmp_path / "data", monkeypatch)
    host.add_version()
    assert host.count_verified_versions() == 2
    return host


def test_each_version_is_verified_once(host):
    assert host.count_verified_versions() == 0
    host.add_version()
    assert host.count_verified_versions() == 1
    assert host.count_verified_versions() == 0


@pytest.mark.parametrize("pattern", ["genesis", "token-*1", "promise-00000001-*", "token-*2"])
def test_a_change_of_a_verified_file_is_noticed(host, pattern):
    file = min(host.data.glob(f"domain/{pattern}"))
    content = file.read_bytes()
    file.write_bytes(content[:-1] + bytes([content[-1] ^ 1]))
    with pytest.raises(ForbiddenError, match="do not prove the domain"):
        host.count_verified_versions()


@pytest.mark.parametrize("name", [".", CACHE_FILE])
def test_a_cache_that_others_can_write_is_ignored(host, name):
    (host.data / name).chmod(0o770)
    assert host.count_verified_versions() == 2


def test_a_copied_cache_is_ignored(host, tmp_path):
    host.data = shutil.copytree(host.data, tmp_path / "copy")
    assert host.count_verified_versions() == 2


def test_a_damaged_cache_is_replaced(host):
    (host.data / CACHE_FILE).write_bytes(b"\xff{")
    assert host.count_verified_versions() == 2
    assert host.count_verified_versions() == 0
