"""Clients that hardly read or send do not keep others out."""

from contextlib import ExitStack
from types import SimpleNamespace

import pytest

from keystead.errors import ServiceError
from keystead.services.storage.store.transfers import TransferLimiter
from tests.simulators.simulated_host import SettableClock

MEBIBYTE = 1024 * 1024


class Client:
    """The request of a client, whose connection can be closed."""

    def __init__(self):
        self.is_gone = False
        self.transport = SimpleNamespace(abort=self.abort)
        self.protocol = SimpleNamespace(charge_transfer=lambda: None)

    def abort(self):
        self.is_gone = True


def test_the_slowest_client_is_evicted():
    """But only if there is no room, and it is slow indeed."""
    clock, slow, fast, another = SettableClock(), Client(), Client(), Client()
    transfers = TransferLimiter(clock, max_transfers=2)
    with ExitStack() as running:
        running.enter_context(transfers.track_transfer(slow)).add_bytes(MEBIBYTE)
        quick = running.enter_context(transfers.track_transfer(fast))
        quick.add_bytes(100 * MEBIBYTE)
        with pytest.raises(ServiceError, match="SlowDown"):  # it has just begun
            running.enter_context(transfers.track_transfer(another))
        clock.time += 10_000
        running.enter_context(transfers.track_transfer(another))
        assert (slow.is_gone, fast.is_gone, another.is_gone) == (True, False, False)
        with pytest.raises(ServiceError, match="SlowDown"):
            running.enter_context(transfers.track_transfer(Client()))
    with transfers.track_transfer(Client()), transfers.track_transfer(Client()):
        assert not another.is_gone
