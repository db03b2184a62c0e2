"""A front end, a KMIP service, an authenticator, a key store service and the modules of two regions, in memory."""

import asyncio
import json
from contextlib import contextmanager
from datetime import UTC, datetime
from math import inf
from types import SimpleNamespace

import botocore.auth
import msgspec
import pytest
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials
from msgspec.structs import replace

from keystead.core.domain.change_request import AddOperator
from keystead.core.domain.state import Permission
from keystead.core.identities.principals import ClientCertificate, Identity, add_access_key, find_identity
from keystead.core.operations.table import OPERATIONS, REQUEST_QUOTAS
from keystead.core.protocols.authentication import AuthenticatedRequest, KmipRequest, RequestFailure
from keystead.errors import ServiceError
from keystead.key_requests.admission import AdmissionController
from keystead.primitives.digest import sha256
from keystead.services.authentication.authenticator import Authenticator
from keystead.services.authentication.credentials import CredentialStore
from keystead.services.authentication.server import CachingMacKeyProvider
from keystead.services.kmip.application import KmipApplication
from keystead.services.kmip.object_store import KmipCaller, KmipObjectStore
from keystead.services.kmip.operations import KmipOperations
from keystead.services.kmip.refusal_log import RefusalLog
from tests.simulation.front_door import convert_request
from tests.simulators import key_stores
from tests.simulators.front_end import call_application
from tests.simulators.kmip_objects import make_unreachable_limit
from tests.simulators.modules import ACCOUNT
from tests.simulators.parties import make_person
from tests.simulators.regions import NEAR, Regions
from tests.simulators.simulated_host import MemoryDisk, SeededRandomness

USER = f"arn:aws:iam::{ACCOUNT}:user/ada"
ALLOW_ALL = json.dumps(
    {"Statement": {"Effect": "Allow", "Action": ["*", "keystead:*", "keystead:DescribeDomain"], "Resource": "*"}}
)
DENY_ALL = json.dumps({"Statement": {"Effect": "Deny", "Action": "*", "Resource": "*"}})
DENYING_POLICIES = [(), (ALLOW_ALL, DENY_ALL)]
"""The policies of a user for an implicit and for an explicit denial."""
CERTIFICATE = ClientCertificate(b"ada's certificate", 2**52)
KMIP_CLIENT = KmipCaller(sha256(CERTIFICATE.der), "192.0.2.7")
UNKNOWN_KMIP_CLIENT = KmipCaller(bytes(32), "192.0.2.7")


def corrupt(content):
    """Change the last byte, which is part of the signature or tag of a message."""
    return content[:-1] + bytes([content[-1] ^ 1])


class Installation(Regions):
    """It has one user, who may do everything and has an access key and a KMIP certificate."""

    def __init__(self):
        permits = {(NEAR, name): self for name, row in OPERATIONS.items() if row.is_permit}
        super().__init__(key_store_client=self, permitted_stages=permits)
        self.randomness = SeededRandomness(0, "access")
        self.domain = self.of[NEAR].domain
        self.domain.change(AddOperator(replace(self.domain.operators["front-end"], permissions=(Permission.KMIP,))))
        self._start_key_store_service()
        self._start_authenticator()
        store = KmipObjectStore(
            self,
            self.executors[NEAR],
            NEAR,
            dict.fromkeys(REQUEST_QUOTAS, inf),
            self.clock,
            make_unreachable_limit(self.clock),
        )
        self.kmip_operations = KmipOperations(store, self.clock, self.randomness)
        self.kmip = KmipApplication(
            self.kmip_operations, self.clock, lambda _, kind: self.complaints.append(kind), RefusalLog(dict, self.clock)
        )

    def _start_key_store_service(self):
        self.domain.key_stores = (make_person(key_stores.SERVICE).key.public_key,)
        for host in self.domain.hosts:
            host.start()
        self.wait(0)  # connects to the restarted modules
        view = SimpleNamespace(domain=self.domain.state, clock=self.clock.now())
        self.key_stores = key_stores.SimulatedKeyStores(view, None)
        view.domain = self.domain.state  # the real members, in place of the simulated one

    def _start_authenticator(self):
        self.credentials = CredentialStore(MemoryDisk(self.randomness), self.randomness)
        self.credentials.create_root_user(ACCOUNT, (ALLOW_ALL,))
        key = self.credentials.generate_access_key("AKIA")
        self.access_key = Credentials(key.id, key.secret.decode())
        user = Identity(USER, "AIDA" + "A" * 17, (ALLOW_ALL,), certificates=(CERTIFICATE,))
        self.credentials.replace_identities(add_access_key((*self.credentials.identities, user), USER, key))
        self.authenticator = Authenticator(self.credentials, frozenset(self.names), self.randomness)
        sessions = {name: SimpleNamespace(current_session=region.front_end.voucher) for name, region in self.of.items()}
        self.mac_keys = CachingMacKeyProvider(sessions)

    async def authenticate(self, request):
        if isinstance(request, KmipRequest):
            verify, region = self.authenticator.authenticate_kmip_client, NEAR
        else:
            verify, region = self.authenticator.authenticate, request.other_region or NEAR
        audience = self.of[region].front_end.session.operator
        verdict = verify(request, audience, self.mac_keys.get_mac_keys_by_region(), self.clock.now())
        if isinstance(verdict, RequestFailure):
            raise ServiceError(verdict.code, verdict.message)
        return AuthenticatedRequest(verdict.proof, b"voucher", verdict.account, verdict.region)

    async def send_request(self, request):
        """Relay a module's request to the key store service."""
        response = await self.key_stores.handler.handle_request(request)
        await asyncio.sleep(0)  # a key store connects in the background
        return response

    async def complete(self, _admitted, executed):
        """Pass on a module's verdict on an operation that other services would execute."""
        return replace(executed, outcome=replace(executed.outcome, body=b"{}"))

    def send_with_access_key(self, operation, members, access_key, service=None):
        """Return the response to a KMS request, which is unsigned without an access key."""
        headers = {"X-Amz-Target": OPERATIONS[operation].target, "Content-Type": "application/x-amz-json-1.1"}
        request = AWSRequest("POST", "http://keystead.example/", headers, msgspec.json.encode(members))
        if access_key is not None:
            service = service or ("tagging" if operation == "Tagging.GetResources" else "kms")
            now = datetime.fromtimestamp(self.clock.now() / 1000, UTC)
            with pytest.MonkeyPatch.context() as patch:
                patch.setattr(botocore.auth, "get_current_datetime", lambda: now)
                botocore.auth.SigV4Auth(access_key, service, NEAR).add_auth(request)
        response = asyncio.run(call_application(self.application, convert_request(request)))
        return json.loads(response.body or b"{}")

    def send_with_certificate(self, operation, members, caller):
        """Return the response to one of the requests that the KMIP service sends to modules."""
        body = msgspec.json.encode(members)

        async def execute():
            proof = await self.authenticate(KmipRequest(caller.fingerprint, NEAR, operation, sha256(body), ""))
            admitted = AdmissionController(self.clock).admit(OPERATIONS[operation], body, proof)
            return (await self.executors[NEAR].execute(admitted)).outcome

        try:
            outcome = asyncio.run(execute())
        except ServiceError as error:
            return {"__type": error.code}
        return {"__type": outcome.code} if outcome.code else json.loads(bytes(outcome.body) or b"{}")

    def run(self, operation, **members):
        """Return the response to a request of the user, which must succeed."""
        response = self.send_with_access_key(operation, members, self.access_key)
        assert "__type" not in response, (operation, response, self.complaints)
        return response

    def read_state(self):
        """Return everything that requests can change, except for audit trails."""
        repositories = [region.repository.snapshot() for region in self.of.values()]
        return repositories, self.key_stores.disk.snapshot(), dict(self.key_stores.backing.keys)

    @contextmanager
    def forge_proofs(self):
        """Act as a front end that has not asked the authentication service."""
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(self.of[NEAR], "tamper", lambda item: replace(item, proof=corrupt(item.proof)))
            yield


@contextmanager
def replace_policies(credentials, arn, policies):
    """Give a user other policies within the block."""
    identities = credentials.identities
    user = replace(find_identity(identities, arn), policies=policies, policy_names=())
    credentials.replace_identities(tuple(user if other.arn == arn else other for other in identities))
    try:
        yield
    finally:
        credentials.replace_identities(identities)
