"""Delete the Secrets with the first files once all their pods are ready: delete_first_files.py PODS SECRETS.

Both arguments are names with commas between them. Until a pod is ready, its Secret may be the only copy of its keys.
"""

import http.client
import json
import os
import ssl
import sys
import time
from http import HTTPStatus
from pathlib import Path
from typing import Any

ACCOUNT = Path("/var/run/secrets/kubernetes.io/serviceaccount")
POLL_INTERVAL_SECONDS = 5


def call(method: str, path: str) -> dict[str, Any]:
    """Send a request about an object of this namespace, and return the answer; empty if there is no such object."""
    # The default context demands extensions, such as keyUsage, that the authorities of many clusters lack.
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    tls.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN  # like kubectl, trust an intermediate authority
    tls.load_verify_locations(ACCOUNT / "ca.crt")
    host, port = os.environ["KUBERNETES_SERVICE_HOST"], int(os.environ["KUBERNETES_SERVICE_PORT"])
    connection = http.client.HTTPSConnection(host, port, timeout=30, context=tls)
    try:
        headers = {"Authorization": f"Bearer {(ACCOUNT / 'token').read_text()}"}
        connection.request(method, f"/api/v1/namespaces/{(ACCOUNT / 'namespace').read_text()}/{path}", headers=headers)
        response = connection.getresponse()
        if response.status not in {HTTPStatus.OK, HTTPStatus.ACCEPTED, HTTPStatus.NOT_FOUND}:
            sys.exit(f"the API server answered {method} {path} with {response.status} {response.reason}")
        return {} if response.status == HTTPStatus.NOT_FOUND else json.load(response)
    finally:
        connection.close()


def is_ready(name: str) -> bool:
    """Whether a pod is ready, and so has its files on its volume."""
    pod = call("GET", f"pods/{name}")
    conditions = {condition["type"]: condition["status"] for condition in pod.get("status", {}).get("conditions", ())}
    return conditions.get("Ready") == "True" and "deletionTimestamp" not in pod["metadata"]


pods, secrets = (argument.split(",") for argument in sys.argv[1:])
while not all(map(is_ready, pods)):
    time.sleep(POLL_INTERVAL_SECONDS)
for secret in secrets:
    call("DELETE", f"secrets/{secret}")
