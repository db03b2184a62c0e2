"""Validates versioning and Object Lock settings with Amazon S3's error codes, on which object stores disagree."""

import re
from collections.abc import Mapping
from datetime import UTC, datetime
from typing import Final

from keystead.core.objects.documents import parse_document
from keystead.errors import ServiceError

_MODE_HEADER: Final = "x-amz-object-lock-mode"
_RETAIN_UNTIL_HEADER: Final = "x-amz-object-lock-retain-until-date"
_LEGAL_HOLD_HEADER: Final = "x-amz-object-lock-legal-hold"
_RETENTION_MODES: Final = ("GOVERNANCE", "COMPLIANCE")
_LEGAL_HOLD_STATUSES: Final = ("ON", "OFF")
_MAX_DEFAULT_RETENTION_BY_UNIT: Final = {"Days": 36_500, "Years": 100}
_INTEGER_PATTERN: Final = re.compile(r"\s*-?[0-9]{1,10}\s*")


def check_versioning_configuration(document: bytes) -> None:
    """Raise ServiceError for an invalid body of PutBucketVersioning."""
    root = parse_document(document)
    status = root.findtext("{*}Status")
    if status is None:
        raise ServiceError("IllegalVersioningConfigurationException", "The Versioning element must be specified")
    _require_allowed_value("Status", status, ("Enabled", "Suspended"), "MalformedXML")
    if root.findtext("{*}MfaDelete", "Disabled") != "Disabled":
        raise ServiceError("NotImplemented", "MFA delete is not supported. Omit MfaDelete, or set it to Disabled.")


def check_lock_configuration(document: bytes) -> None:
    """Raise ServiceError for an invalid body of PutObjectLockConfiguration."""
    root = parse_document(document)
    _require_allowed_value("ObjectLockEnabled", root.findtext("{*}ObjectLockEnabled"), ("Enabled",), "MalformedXML")
    if (rule := root.find("{*}Rule")) is None:
        return
    _require_allowed_value("Mode", rule.findtext("{*}DefaultRetention/{*}Mode"), _RETENTION_MODES, "MalformedXML")
    periods = [
        (unit, element.text or "")
        for unit in _MAX_DEFAULT_RETENTION_BY_UNIT
        for element in rule.iterfind(f"{{*}}DefaultRetention/{{*}}{unit}")
    ]
    if len(periods) != 1 or _INTEGER_PATTERN.fullmatch(periods[0][1]) is None:
        raise ServiceError("MalformedXML", "DefaultRetention must have either Days or Years, as an integer.")
    unit, count = periods[0][0], int(periods[0][1])
    limit = _MAX_DEFAULT_RETENTION_BY_UNIT[unit]
    if not 1 <= count <= limit:
        raise ServiceError("InvalidArgument", f"{unit} in DefaultRetention must be from 1 to {limit}, not {count}.")


def check_retention(document: bytes, now: int) -> None:
    """Raise ServiceError for an invalid body of PutObjectRetention. An empty one removes the retention period."""
    root = parse_document(document)
    mode, until = root.findtext("{*}Mode"), root.findtext("{*}RetainUntilDate")
    if mode or until:
        _require_allowed_value("Mode", mode, _RETENTION_MODES, "MalformedXML")
        _require_future_date("RetainUntilDate", until or "", now, "MalformedXML")


def check_legal_hold(document: bytes) -> None:
    """Raise ServiceError for an invalid body of PutObjectLegalHold."""
    _require_allowed_value(
        "Status", parse_document(document).findtext("{*}Status"), _LEGAL_HOLD_STATUSES, "MalformedXML"
    )


def check_lock_headers(headers: Mapping[str, str], now: int) -> None:
    """Raise ServiceError InvalidArgument for invalid Object Lock headers of a new object."""
    _require_allowed_value(
        _LEGAL_HOLD_HEADER, headers.get(_LEGAL_HOLD_HEADER, "OFF"), _LEGAL_HOLD_STATUSES, "InvalidArgument"
    )
    if (_MODE_HEADER in headers) != (_RETAIN_UNTIL_HEADER in headers):
        raise ServiceError("InvalidArgument", f"{_RETAIN_UNTIL_HEADER} and {_MODE_HEADER} must both be supplied")
    if _MODE_HEADER in headers:
        _require_allowed_value(_MODE_HEADER, headers[_MODE_HEADER], _RETENTION_MODES, "InvalidArgument")
        _require_future_date(_RETAIN_UNTIL_HEADER, headers[_RETAIN_UNTIL_HEADER], now, "InvalidArgument")


def _require_allowed_value(name: str, value: str | None, choices: tuple[str, ...], error_code: str) -> None:
    if value not in choices:
        found = "missing" if value is None else f"'{value[:50]}'"
        raise ServiceError(error_code, f"{name} must be {' or '.join(choices)}, but it is {found}.")


def _require_future_date(name: str, value: str, now: int, format_error_code: str) -> None:
    try:
        date = datetime.fromisoformat(value.strip())
    except ValueError:
        raise ServiceError(format_error_code, f"{name} must be an ISO 8601 date, not '{value[:50]}'.") from None
    if date.replace(tzinfo=date.tzinfo or UTC).timestamp() * 1000 <= now:
        raise ServiceError("InvalidArgument", "The retain until date must be in the future!")
