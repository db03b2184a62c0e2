"""The first start waits for a coordinator that is slow to become the leader."""

import asyncio

from keystead.bootstrap.supervisor.first_start import install_first_domain_token
from keystead.core.ports import ChannelHandler
from keystead.core.protocols import coordination
from keystead.services.coordinator.standby import ForwardedConnection
from keystead.transport.unix import UnixNetwork

REQUEST = coordination.InstallDomainTokenRequest(b"token", bytes(16), bytes(64))


class Leader(ChannelHandler):
    def __init__(self, requests):
        self.requests = requests

    def on_channel_open(self, channel):
        self.channel = channel

    def on_channel_message(self, message):
        request = coordination.REQUEST_CODEC.decode(message)
        self.requests.append(request)
        response = (
            coordination.AcceptedResponse(1)
            if request == REQUEST
            else coordination.InstalledDomainVersion(1, bytes(32))
        )
        self.channel.send(coordination.RESPONSE_CODEC.encode(response))

    def on_channel_close(self):
        pass


def test_the_first_token_is_sent_again_if_the_coordinator_was_still_a_standby(tmp_path):
    address, requests = f"unix:{tmp_path / 'coordinator'}", []

    async def scenario():
        network = UnixNetwork()
        connections = iter([ForwardedConnection(network, lambda: None), Leader(requests)])
        listener = await network.listen(address, lambda: next(connections))
        try:
            await install_first_domain_token(network, address, REQUEST)
        finally:
            await listener.close()

    asyncio.run(scenario())
    assert requests == [REQUEST, coordination.WaitForDomainVersionRequest(1)]
