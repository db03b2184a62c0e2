"""A KMIP client of a store in memory."""

from keystead.core.kmip.messages import V1_4
from tests.acceptance.kmip_client import KmipClient
from tests.simulators.kmip_objects import MemoryKmipService


class MemoryClient(KmipClient):
    def __init__(self):
        self.version = V1_4
        self.service = MemoryKmipService()
        self.exchange = self.service.exchange
