"""A connection to a module in the same process."""

import asyncio
from dataclasses import dataclass, field

from keystead.core.protocols.module_session.messages import (
    ErrorResponse,
    Request,
    Response,
)
from keystead.errors import PeerUnavailable
from tests.simulators.modules import ModuleHost


@dataclass
class InProcessConnection:
    """A connection to a module in this process."""

    host: ModuleHost
    up: bool = True
    asked: list[Request] = field(default_factory=list)

    @property
    def greeting(self) -> bool:
        """Stands for the greeting, which a connection has while it is up."""
        return self.up

    async def send_admin_request(self, request: Request) -> Response:
        """Send the request and let other tasks run."""
        await asyncio.sleep(0)
        self.asked.append(request)
        if not self.up:
            raise PeerUnavailable("down")
        answer = self.host.call(request)
        if isinstance(answer, ErrorResponse):
            raise answer.to_exception()
        return answer
