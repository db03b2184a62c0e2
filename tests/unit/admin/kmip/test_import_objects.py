"""How ``keystead kmip import`` copes with servers that behave differently. Both servers are in memory."""

import pytest
from msgspec.structs import replace

from keystead.admin.kmip.import_objects import ObjectReport, describe_import, import_object, list_identifiers
from keystead.core.kmip import importing, messages, ttlv
from keystead.core.kmip.attributes import Attribute
from keystead.core.kmip.constants import Operation, Reason, State, Tag
from keystead.errors import KmipError, OperatorError
from tests import kmip_messages as kmip
from tests.kmip_messages import make_attribute
from tests.simulators.kmip_objects import START_SECONDS
from tests.unit.services.kmip.memory_client import MemoryClient


class Server:
    """``extra`` is appended to every response to GetAttributes."""

    def __init__(self):
        self.client = MemoryClient()
        self.operations = set()
        self.extra = ()

    def call(self, operation, *fields):
        self.operations.add(operation)
        response = self.client.exchange(messages.encode_request(messages.V1_4, operation, fields))
        payload = messages.read_response(ttlv.decode(response))
        extra = self.extra if operation == Operation.GET_ATTRIBUTES else ()
        return replace(payload, value=(*payload.fields, *extra))


class ListingServer:
    """Has five objects, and returns at most two."""

    def __init__(self, *, has_offsets=True, total=None, first_error=None, later_error=None):
        self.has_offsets, self.total, self.errors = has_offsets, total, (first_error, later_error)

    def call(self, _operation, *fields):
        if reason := self.errors[bool(fields)]:
            raise KmipError(reason, "refused")
        offset = fields[1].value if fields[1:] and self.has_offsets else 0
        total = self.total and ttlv.build_integer_item(Tag.LOCATED_ITEMS, self.total)
        return ttlv.build_structure_item(
            Tag.RESPONSE_PAYLOAD, total, *map(kmip.make_unique_identifier, "abcde"[offset:][:2])
        )


@pytest.mark.parametrize("options", [{}, {"first_error": Reason.RESPONSE_TOO_LARGE}])
def test_a_shortened_list_is_continued(options):
    assert list_identifiers(ListingServer(**options)) == (list("abcde"), True)


class ServerWithoutOffsets:
    """Has five objects, and lists two unless the client asks for more."""

    def __init__(self, limit):
        self.limit = limit

    def call(self, _operation, *fields):
        if fields[1:]:
            raise KmipError(Reason.INVALID_FIELD, "Offset Items")
        count = min(fields[0].value if fields else 2, self.limit)
        return ttlv.build_structure_item(Tag.RESPONSE_PAYLOAD, *map(kmip.make_unique_identifier, "abcde"[:count]))


@pytest.mark.parametrize(
    ("server", "listed"),
    [(ServerWithoutOffsets(100), "abcde"), (ServerWithoutOffsets(4), "abcd"), (ListingServer(has_offsets=False), "ab")],
)
def test_a_server_without_pages_or_a_count_is_asked_for_more_but_its_list_is_not_called_complete(server, listed):
    assert list_identifiers(server) == (list(listed), False)


@pytest.mark.parametrize(
    "options",
    [
        {"has_offsets": False, "total": 5},
        {"has_offsets": False, "first_error": Reason.RESPONSE_TOO_LARGE},
        {"first_error": Reason.PERMISSION_DENIED},
        {"later_error": Reason.GENERAL_FAILURE},
    ],
)
def test_a_list_that_may_be_incomplete_is_an_error(options):
    with pytest.raises(OperatorError, match="the source"):
        list_identifiers(ListingServer(**options))


@pytest.mark.parametrize(("failed", "is_complete", "status"), [(0, True, 0), (0, False, 6), (1, True, 6), (2, True, 1)])
def test_only_a_whole_import_succeeds(failed, is_complete, status):
    reports = [ObjectReport("a", "failed", ["lost"])] * failed + [ObjectReport("b", "copied")] * (2 - failed)
    assert describe_import(reports, is_complete=is_complete).status == status


def test_an_empty_source_is_an_error():
    with pytest.raises(OperatorError, match="no objects"):
        list_identifiers(Server())


def test_states_dates_and_indexes_are_kept_and_the_source_is_only_read():
    old, new = Server(), Server()
    key = old.client.store(kmip.make_create_item(make_attribute("x-a", "first"), make_attribute("x-a", "second")))
    old.client.apply(Operation.DELETE_ATTRIBUTE, key, *kmip.make_attribute_names("x-a"))
    old.client.call(kmip.make_revoke_item(key, code=2))
    new.client.service.seconds += 100
    assert [import_object(old, new, key).outcome for _ in range(2)] == ["copied", "present"]
    source, copy = (set(server.client.apply(Operation.GET_ATTRIBUTES, key).fields) for server in (old, new))
    assert source == copy
    assert new.client.get_attributes(key, "State", "Initial Date") == {
        "State": State.COMPROMISED,
        "Initial Date": START_SECONDS,
    }
    assert old.operations == {Operation.GET, Operation.GET_ATTRIBUTES}


def test_a_copy_with_other_key_material_differs():
    old, new = Server(), Server()
    key = old.client.store(kmip.make_register_item(kmip.AES_256, b"a" * 32))
    assert new.client.store(kmip.make_register_item(kmip.AES_256, b"b" * 32)) == key
    assert import_object(old, new, key).problems == ["Keystead has an object with this ID and another value"]


def test_whatever_is_missing_or_differs_is_reported():
    old, new = Server(), Server()
    clash, named = (old.client.store(kmip.make_create_item(make_attribute("Name", name))) for name in "ab")
    assert new.client.store(kmip.make_register_item(kmip.AES_256, b"x" * 32, make_attribute("Name", "b"))) == clash
    old.extra = (make_attribute("y-owner", "vendor"), make_attribute("Lease Time", ""))
    assert import_object(old, new, clash).problems == ["Keystead has an object with this ID and another value"]
    assert import_object(old, new, named).problems == [
        "Keystead does not support its attribute 'y-owner'",
        "it lacks its name 'b', which another object may have",
    ]
    old.client.apply(Operation.ACTIVATE, named)
    assert "its attribute 'State' differs" in import_object(old, new, named).problems
    assert import_object(old, new, "missing").outcome == "failed"


@pytest.mark.parametrize(
    ("identifier", "attributes", "reason"),
    [
        ("a\nb", [], Reason.INVALID_FIELD),
        ("1", [Attribute.of("State", 5)], Reason.INVALID_FIELD),
        ("1", [Attribute.of("Unique Identifier", "2")], Reason.ILLEGAL_OPERATION),
    ],
)
def test_an_invalid_import_is_rejected(identifier, attributes, reason):
    client = MemoryClient()
    fetched = client.apply(Operation.GET, client.store(kmip.make_create_item()))
    fields = importing.build_import_fields(identifier, fetched, attributes)
    assert client.call_for_result_reason(kmip.make_batch_item(Operation.REGISTER, *fields)) == reason
