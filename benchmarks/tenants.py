"""Compares Encrypt on each database engine with OpenBao, for tenants that each have a key, a policy and a caller."""

import json
from base64 import b64encode
from collections.abc import Callable, Sequence
from contextlib import ExitStack
from dataclasses import replace
from functools import partial
from typing import Any, Final

import boto3

from benchmarks import openbao, workloads
from benchmarks.client import send_requests
from benchmarks.load import apply_load, send_each_once
from benchmarks.report import Figure, Options
from benchmarks.service import make_root_signer
from keystead.core.objects.documents import parse_document
from tests.acceptance.service import Service

MAX_TENANTS: Final = 5_000
_IAM: Final = "arn:aws:iam::000000000000"
_PLAINTEXT: Final = b64encode(bytes(64)).decode()
_ADMINISTRATION: Final = "Create Describe Enable List Put Update Revoke Disable Get Delete Tag Untag Schedule Cancel"

Tenant = Callable[[], list[bytes]]
"""Returns a newly signed Encrypt request, because signatures expire."""


def measure(options: Options) -> list[Figure]:
    """Return rates, CPU time and memory. Each ratio compares a server with OpenBao in the same round."""
    names = [f"tenant-{number}" for number in range(min(options.keys, MAX_TENANTS))]
    with ExitStack() as stack:
        servers = workloads.start_servers(stack, "--identity", "--identity-port", "0")
        tenants = {label: _create_tenants(server, names) for label, server in servers.items()}
        loads = {label: _warm_up(server, tenants[label], options) for label, server in servers.items()}
        return [*workloads.compare(f"{len(names):,} tenants", loads, options)]


def _create_tenants(server: workloads.Server, names: Sequence[str]) -> list[Tenant]:
    if isinstance(server, workloads.KeysteadServer):
        return create_keystead_tenants(server.service, names, str(server.certificate))
    return create_openbao_tenants(server.port, names)


def create_keystead_tenants(service: Service, names: Sequence[str], ca_bundle: str) -> list[Tenant]:
    """Give each tenant a key, a key policy and a role session."""
    root = make_root_signer(service)
    endpoint = service.environment["AWS_ENDPOINT_URL_STS"]
    aws = boto3.Session(root.access_key_id, root.secret_access_key)
    iam = aws.client("iam", root.region, endpoint_url=endpoint, verify=ca_bundle)
    iam.create_user(UserName="application")
    trust = {"Effect": "Allow", "Principal": {"AWS": f"{_IAM}:user/application"}, "Action": "sts:AssumeRole"}
    for role in ("tenant", "administrator"):
        iam.create_role(RoleName=role, AssumeRolePolicyDocument=_format_policy(trust))
    access = iam.create_access_key(UserName="application")["AccessKey"]
    user = replace(
        root, endpoint=endpoint, access_key_id=access["AccessKeyId"], secret_access_key=access["SecretAccessKey"]
    )

    forms = [{"Action": "AssumeRole", "RoleArn": f"{_IAM}:role/tenant", "RoleSessionName": name} for name in names]
    sessions = send_requests(user.port, user.sign_sts_forms(forms), tls=user.tls, decode=parse_document)
    policies = [{"Policy": build_key_policy(name)} for name in names]
    keys = send_requests(root.port, root.sign_requests("CreateKey", policies), tls=root.tls)
    tenants: list[Tenant] = []
    for name, session, key in zip(names, sessions, keys, strict=True):
        caller = replace(
            root,
            access_key_id=session.findtext(".//{*}AccessKeyId"),
            secret_access_key=session.findtext(".//{*}SecretAccessKey"),
            session_token=session.findtext(".//{*}SessionToken"),
        )
        body = {"KeyId": key["KeyMetadata"]["KeyId"], "Plaintext": _PLAINTEXT, "EncryptionContext": {"tenant": name}}
        tenants.append(partial(caller.sign_requests, "Encrypt", [body]))
    return tenants


def build_key_policy(tenant: str) -> str:
    """Return a policy with the usual four statements. One of them requires the tenant's encryption context."""
    return _format_policy(
        _allow("Account", "root", "*"),
        _allow("Administration", "role/administrator", *[f"{verb}*" for verb in _ADMINISTRATION.split()]),
        _allow("Use", "role/tenant", "Encrypt", "Decrypt", "ReEncrypt*", "GenerateDataKey*", "DescribeKey")
        | {"Condition": {"StringEquals": {"kms:EncryptionContext:tenant": tenant}}},
        _allow("Grants", "role/tenant", "CreateGrant", "ListGrants", "RevokeGrant")
        | {"Condition": {"Bool": {"kms:GrantIsForAWSResource": "true"}}},
    )


def _allow(sid: str, principal: str, *actions: str) -> dict[str, Any]:
    return {
        "Sid": sid,
        "Effect": "Allow",
        "Principal": {"AWS": f"{_IAM}:{principal}"},
        "Action": [f"kms:{action}" for action in actions],
        "Resource": "*",
    }


def _format_policy(*statements: dict[str, Any]) -> str:
    return json.dumps({"Version": "2012-10-17", "Statement": statements}, indent=2)


def create_openbao_tenants(port: int, names: Sequence[str]) -> list[Tenant]:
    """Give each tenant a key, a policy and a token."""
    build = partial(openbao.build_request, port)
    keys = [build(f"transit/keys/{name}", {}) for name in names]
    policies = [build(f"sys/policies/acl/{name}", {"policy": _build_openbao_policy(name)}) for name in names]
    send_requests(port, keys + policies, tls=True, decode=bytes)
    tokens = send_requests(port, [build("auth/token/create", {"policies": [name]}) for name in names], tls=True)
    return [
        _build_openbao_tenant(port, name, token["auth"]["client_token"])
        for name, token in zip(names, tokens, strict=True)
    ]


def _build_openbao_policy(name: str) -> str:
    operations = ("encrypt", "decrypt", "rewrap", "datakey/plaintext")
    rules = {f"transit/{operation}/{name}": {"capabilities": ["update"]} for operation in operations}
    return json.dumps({"path": rules})


def _build_openbao_tenant(port: int, name: str, token: str) -> Tenant:
    body = {"plaintext": _PLAINTEXT, "associated_data": b64encode(name.encode()).decode()}
    return lambda: [openbao.build_request(port, f"transit/encrypt/{name}", body, token)]


def _warm_up(server: workloads.Server, tenants: Sequence[Tenant], options: Options) -> workloads.Load:
    """Record each key's first use and fill the caches, and return the load to measure."""
    requests = [request for tenant in tenants for request in tenant()]

    def run() -> list[workloads.Result]:
        load = partial(apply_load, server.port, workloads.shuffle(requests), options.seconds)
        return [
            *workloads.run_load(server, load),
            workloads.Result("memory", _read_memory_bytes(server) / 2**20, "MiB"),
        ]

    send_each_once(server.port, workloads.shuffle(requests * (1 + workloads.WARM_UP_PASSES)), tls=True)
    return run


def _read_memory_bytes(server: workloads.Server) -> int:
    """Return the memory of the server without its database. Pages that its processes share count once."""
    parent = server.processes[0]
    return sum(process.memory_full_info().pss for process in (parent, *parent.children(recursive=True)))
