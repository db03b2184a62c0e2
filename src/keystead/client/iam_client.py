"""Sends AWS IAM requests to the identity service (``spec/aws-query.md``)."""

from collections.abc import Mapping
from http import HTTPStatus
from typing import Any, Final
from urllib.parse import urlencode
from xml.etree.ElementTree import Element

from keystead import errors
from keystead.client.kms_client import KmsClient
from keystead.client.login.http_requests import HttpResponse, send_form_request
from keystead.client.profile import is_same_address
from keystead.core.objects.documents import get_local_name, parse_document
from keystead.core.protocols.aws_query import decoding
from keystead.host.advice import format_command

_API_VERSION: Final = decoding.API_VERSIONS[decoding.IAM_SERVICE_NAME]


class IamClient(KmsClient):
    """Signs, retries and pages like a KMS client, but sends forms and reads XML."""

    def call(self, operation: str, body: bytes) -> HttpResponse:
        """Send one request and return the response; raises OperatorError."""
        form = f"Action={operation}&".encode() + body
        return self._send(decoding.IAM_SERVICE_NAME, {"Content-Type": decoding.CONTENT_TYPE}, form)

    def _encode(self, members: Mapping[str, object]) -> bytes:
        return urlencode({"Version": _API_VERSION, **members}).encode()

    def _decode(self, operation: str, response: HttpResponse) -> dict[str, Any]:
        document = _parse_response(response)
        if error := document.get("Error"):
            raise errors.ServiceError(error["Code"], error.get("Message"))
        if "ResponseMetadata" not in document:
            raise errors.UnreachableError(
                f"{self.endpoint} responded with HTTP status {response.status}, and no result", "try again later"
            )
        result = document.get(f"{operation}Result") or {}
        return {**result, "Truncated": result.get("IsTruncated") == "true", "NextMarker": result.get("Marker")}


def verify_identity_endpoint(url: str | None, front_end: str, ca_bundle: str) -> str:
    """Return the URL for IAM requests; raises OperatorError unless it is that of an identity service."""
    advice = "set AWS_ENDPOINT_URL_IAM to the identity service's URL; see docs/how-to/identity-service.md"
    # Stops a front end (T3) from getting a signed request, which it could forward to read a new access key (L6).
    if url is None or is_same_address(url, front_end):
        receiver = "AWS" if url is None else f"the front end at {url}"
        raise errors.ForbiddenError(f"IAM requests would go to {receiver}, so none was sent", advice)
    # A front end under another name answers InvalidAction. This request is unsigned, and so of no use to it.
    response = send_form_request(url, {"Action": "GetUser", "Version": _API_VERSION}, ca_bundle)
    _require_available(url, response)
    error = _parse_response(response).get("Error") or {}
    if error.get("Code") != "MissingAuthenticationToken":
        raise errors.ForbiddenError(f"{url} is not an identity service, so no signed request was sent", advice)
    return url


def _require_available(url: str, response: HttpResponse) -> None:
    if response.status >= HTTPStatus.INTERNAL_SERVER_ERROR:
        raise errors.UnreachableError(
            f"{url} responded with HTTP status {response.status}", f"run {format_command('status')} on the host"
        )


def _parse_response(response: HttpResponse) -> dict[str, Any]:
    """Return the members of an XML document; nothing for any other body."""
    try:
        return _convert_children(parse_document(response.body))
    except errors.ServiceError:
        return {}


def _convert_children(element: Element) -> dict[str, Any]:
    return {get_local_name(child): _convert_element(child) for child in element}


def _convert_element(element: Element) -> object:
    if len(element) == 0:
        return element.text or []  # IAM omits empty strings, but not empty lists
    if get_local_name(element[0]) == "member":
        return [_convert_element(member) for member in element]
    return _convert_children(element)
