"""Which module creates the token for an approved change."""

import asyncio
from functools import partial

from keystead.admin.domain.installation import _create_token
from keystead.core.domain.change_request import AddDomainKey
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
