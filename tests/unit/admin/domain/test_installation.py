"""Which module creates the token for an approved change, and when the change counts as installed."""

import asyncio
from functools import partial

import pytest

from keystead.admin.domain import installation
from keystead.admin.domain.installation import _create_token, _install_token
from keystead.core.domain.change_request import AddDomainKey
from keystead.core.domain.domain_token import hash_token
from keystead.core.protocols.coordination import InstalledDomainVersion
from keystead.errors import InstallationDenied
from keystead.services.security_module.server import ModuleHandler
from keystead.transport.unix import UnixNetwork
from tests.simulators.modules import ModuleDomain


def test_a_module_that_awaits_admission_is_passed_over(tmp_path):
    domain = ModuleDomain().install_genesis()
    hosts = {f"unix:{tmp_path}/new": ModuleDomain().hosts[0], f"unix:{tmp_path}/member": domain.hosts[0]}

    async def create_token():
        network = UnixNetwork()
        listeners = [await network.listen(name, partial(ModuleHandler, host.module)) for name, host in hosts.items()]
        try:
            return await _create_token(domain.make_approved_request(AddDomainKey()), list(hosts))
        finally:
            for listener in listeners:
                await listener.close()

    domain.install(asyncio.run(create_token()))
    assert domain.state.version == 1


def test_a_change_is_not_installed_if_another_has_taken_its_version(monkeypatch):
    domain = ModuleDomain().install_genesis()
    approved = domain.make_approved_request(AddDomainKey())
    own, other = (domain.propose(AddDomainKey()) for _ in range(2))

    async def find_token(*_):
        return own

    async def report_other_token(*_):
        return InstalledDomainVersion(1, hash_token(other))

    monkeypatch.setattr(installation, "_find_pending_token", find_token)
    monkeypatch.setattr(installation.coordinator_client, "install_domain_token", report_other_token)
    with pytest.raises(InstallationDenied, match="another change has become version 1"):
        asyncio.run(_install_token(approved, domain.keys["officer"], []))
