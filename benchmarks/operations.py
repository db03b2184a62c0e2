"""The CPU time of single requests other than Encrypt, divided by that of a peer. All arrive on one connection.

Names, sizes and orders are random, and differ between runs.
"""

import os
import random
import time
from base64 import b32encode
from collections.abc import Callable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from functools import partial
from http import HTTPStatus
from http.client import HTTPConnection
from statistics import median
from typing import Final
from urllib.parse import urlsplit

import psutil
from botocore.auth import S3SigV4Auth
from botocore.awsrequest import AWSRequest

from benchmarks import openbao
from benchmarks.client import send_requests
from benchmarks.processor import ProcessorTime
from benchmarks.report import Figure, Options
from benchmarks.service import create_key, find_processes, make_root_signer, run_temporary_keystead
from benchmarks.signed import Signer
from benchmarks.storage import CONCURRENCY, SMALL_OBJECT_BYTES, Client
from keystead.core.objects.key_encoding import encode_object_key
from keystead.core.operations.context import MAX_RECENT_UPDATES_PER_KEY
from keystead.core.protocols.proof import PROOF_LIFETIME_MS
from tests.acceptance.service import Service
from tests.acceptance.storage.direct_access import create_object_store_client

FOLDER_SHAPES: Final = ((10, 100), (50, 20), (300, 3))
"""The number of top folders in a bucket, and the mean number of objects in each."""
SMALL_OBJECTS: Final = 100
MANY_GRANTS: Final = 1_000
FEW_GRANTS: Final = 20
_GRANTS_PER_ROUND: Final = 10
"""They are revoked after the round."""
_GRANT_ROUNDS: Final = 11
"""As many as a key's limit of recent changes allows."""
_REQUESTS_PER_SECOND: Final = 100
"""How many requests a round has for each of ``--seconds``. It has a tenth as many listings."""
_random: Final = random.SystemRandom()


def measure(options: Options) -> list[Figure]:
    """Return the CPU time of a request in all of Keystead's processes, and its ratio to the peer's."""
    count = max(10, round(_REQUESTS_PER_SECOND * options.seconds))
    with run_temporary_keystead() as service:
        figures = [_compare_grant_creation(service), _compare_key_creation(service, count, options.rounds)]
    with run_temporary_keystead("--storage", "--storage-port", "0") as service:
        figures += [_compare_listings(service, shape, count // 10, options.rounds) for shape in FOLDER_SHAPES]
        return [*figures, _compare_downloads(service, count, options.rounds)]


def _compare(name: str, goal: str, rounds: int, own: Callable[[], float], peer: Callable[[], float]) -> Figure:
    """Alternate between two functions that return a cost. The first round only warms the caches."""
    costs = [(own(), peer()) for _ in range(1 + rounds)][1:]
    return Figure(
        name=name,
        value=median(mine for mine, _ in costs) / 1000,
        unit="ms of CPU",
        ratio=median(mine / other for mine, other in costs),
        goal=goal,
    )


def _make_name() -> str:
    return b32encode(os.urandom(15)).decode().lower()[: _random.randint(8, 24)]


def _measure_posts(processes: Mapping[str, psutil.Process], port: int, requests: Sequence[bytes]) -> float:
    """Return the microseconds of CPU time for each request."""
    processor = ProcessorTime(processes)
    send_requests(port, requests, decode=bytes, connections=1)
    return sum(processor.read_microseconds().values()) / len(requests)


def _measure_gets(processes: Mapping[str, psutil.Process], client: Client, paths: Sequence[str]) -> float:
    """Return the microseconds of CPU time for each GET request, which is signed beforehand as ``client`` would."""
    endpoint = client.meta.endpoint_url
    auth = S3SigV4Auth(client._get_credentials(), "s3", client.meta.region_name)  # noqa: SLF001
    requests = [AWSRequest("GET", endpoint + path) for path in paths]
    for request in requests:
        auth.add_auth(request)
    with closing(HTTPConnection(urlsplit(endpoint).netloc)) as connection:
        processor = ProcessorTime(processes)
        for path, request in zip(paths, requests, strict=True):
            connection.request("GET", path, headers=dict(request.headers))
            response = connection.getresponse()
            content = response.read()
            if response.status != HTTPStatus.OK:
                raise RuntimeError(f"GET {path} failed: {content!r}")
        return sum(processor.read_microseconds().values()) / len(paths)


def _compare_gets(service: Service, name: str, goal: str, rounds: int, bucket: str, paths: list[str]) -> Figure:
    """Request paths in a bucket of the storage service, and in its twin that only the object store knows."""
    store = {"object store": service.find_object_store()}
    everything = {**find_processes(service), "storage": service.find_process("storage"), **store}
    own = partial(_measure_gets, everything, service.create_s3_client(), [f"/{bucket}{path}" for path in paths])
    bare_paths = [f"/{bucket}-bare{path}" for path in paths]
    bare = partial(_measure_gets, store, create_object_store_client(service), bare_paths)
    return _compare(name, goal, rounds, own, bare)


def _compare_listings(service: Service, shape: tuple[int, int], count: int, rounds: int) -> Figure:
    folders, objects = shape
    own, store, bucket = service.create_s3_client(), create_object_store_client(service), f"folders-{folders}"
    own.create_bucket(Bucket=bucket)
    store.create_bucket(Bucket=f"{bucket}-bare")
    names = {_make_name() for _ in range(folders)}
    keys = [f"{name}/{_make_name()}.pdf" for name in names for _ in range(_random.randint(1, 2 * objects - 1))]

    def store_empty_object(key: str) -> None:  # directly, which is faster: listings do not read the content
        store.put_object(Bucket=bucket, Key=encode_object_key(key))
        store.put_object(Bucket=f"{bucket}-bare", Key=key)

    with ThreadPoolExecutor(CONCURRENCY) as threads:
        list(threads.map(store_empty_object, keys))
    listed = own.list_objects_v2(Bucket=bucket, Delimiter="/")["CommonPrefixes"]
    if {entry["Prefix"] for entry in listed} != {f"{name}/" for name in names}:
        raise RuntimeError("the listing has the wrong folders")
    paths = ["?list-type=2&delimiter=%2F&encoding-type=url"] * count
    name = f"LIST of {folders} folders of about {objects} objects"
    return _compare_gets(service, name, "4 times the object store", rounds, bucket, paths)


def _compare_downloads(service: Service, count: int, rounds: int) -> Figure:
    keys = [f"{_make_name()}/{_make_name()}.json" for _ in range(min(count, SMALL_OBJECTS))]
    for client, bucket in ((service.create_s3_client(), "small"), (create_object_store_client(service), "small-bare")):
        client.create_bucket(Bucket=bucket)
        for key in keys:
            client.put_object(Bucket=bucket, Key=key, Body=os.urandom(SMALL_OBJECT_BYTES))
    paths = [f"/{key}" for key in _random.choices(keys, k=count)]
    name = f"GET of {SMALL_OBJECT_BYTES} bytes"
    return _compare_gets(service, name, "3 times the object store", rounds, "small", paths)


def _compare_key_creation(service: Service, count: int, rounds: int) -> Figure:
    signer, processes = make_root_signer(service), find_processes(service)

    def create_own_keys() -> float:
        bodies = [{"Description": _make_name()} for _ in range(count)]
        return _measure_posts(processes, signer.port, signer.sign_requests("CreateKey", bodies))

    with openbao.run_server() as (port, process):

        def create_openbao_keys() -> float:
            requests = [openbao.build_request(port, f"transit/keys/{_make_name()}", {}) for _ in range(count)]
            return _measure_posts({"OpenBao": process}, port, requests)

        return _compare("CreateKey", "2.5 times OpenBao", rounds, create_own_keys, create_openbao_keys)


def _compare_grant_creation(service: Service) -> Figure:
    signer, processes = make_root_signer(service), find_processes(service)
    with ThreadPoolExecutor() as threads:
        few, many = threads.map(partial(_create_key_with_grants, signer), (FEW_GRANTS, MANY_GRANTS))

    def add_grants(key: str) -> float:
        requests = _sign_grants(signer, key, _GRANTS_PER_ROUND)
        processor = ProcessorTime(processes)
        created = send_requests(signer.port, requests, connections=1)
        cost = sum(processor.read_microseconds().values()) / len(requests)
        revocations = [{"KeyId": key, "GrantId": grant["GrantId"]} for grant in created]
        send_requests(signer.port, signer.sign_requests("RevokeGrant", revocations), decode=bytes, connections=1)
        return cost

    name, goal = f"CreateGrant on a key with {MANY_GRANTS} grants", f"2 times a key with {FEW_GRANTS}"
    return _compare(name, goal, _GRANT_ROUNDS, partial(add_grants, many), partial(add_grants, few))


def _create_key_with_grants(signer: Signer, count: int) -> str:
    """Return the ID of a new key, once it no longer remembers the changes that added the grants."""
    key, step = create_key(signer), MAX_RECENT_UPDATES_PER_KEY - 1
    for done in range(0, count, step):
        send_requests(signer.port, _sign_grants(signer, key, min(step, count - done)), connections=1)
        time.sleep(PROOF_LIFETIME_MS / 1000)
    return key


def _sign_grants(signer: Signer, key: str, count: int) -> list[bytes]:
    """Return requests for grants like those of a volume service. Half have a name, and half a retiring principal."""
    principal = "arn:aws:iam::000000000000:root"
    bodies = [
        {
            "KeyId": key,
            "GranteePrincipal": principal,
            "Operations": _random.sample(["Decrypt", "DescribeKey", "Encrypt", "GenerateDataKey"], 2),
            "Constraints": {"EncryptionContextSubset": {"volume": _make_name()}},
            **({"Name": _make_name()} if number % 2 else {}),
            **({"RetiringPrincipal": principal} if number % 4 < 2 else {}),
        }
        for number in range(count)
    ]
    return signer.sign_requests("CreateGrant", bodies)
