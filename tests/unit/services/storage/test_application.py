"""What the object store is asked to do is what the client was permitted."""

import pytest

from keystead.core.objects.documents import encode_document, parse_document
from keystead.errors import ServiceError
from keystead.services.storage.handlers.deletions import format_deletions, parse_deletions
from keystead.services.storage.responses import to_client_error


def test_the_object_store_deletes_what_was_permitted():
    """By its own names, and nothing else that the client wrote."""
    objects = [
        ("Object", {"Key": "a/\r", "VersionId": "7", "ETag": '"x-0"'}),
        ("Object", {"Key": "b", "VersionId": ""}),
    ]
    deletions, is_quiet = parse_deletions(
        "bucket", encode_document("Delete", [*objects, ("Quiet", "true"), ("Other", "x")])
    )
    assert [(deletion.name.key, deletion.name.version) for deletion in deletions] == [("a/\r", "7"), ("b", "")]
    stored = format_deletions(deletions, is_quiet=is_quiet)
    found = [(one.tag.rpartition("}")[2], one.text) for one in parse_document(stored).iter() if not len(one)]
    assert found == [("Quiet", "true"), ("Key", "a.2\r"), ("VersionId", "7"), ("ETag", '"x"'), ("Key", "b")]


@pytest.mark.parametrize(
    "entry",
    [
        "<Key>mine</Key><Key>yours</Key>",
        "<Key>mine<x/>yours</Key>",
        "<Key>mine</Key><VersionId/><VersionId>1</VersionId>",
        "<Key>mine</Key><Size>1</Size>",
        "<VersionId>1</VersionId>",
    ],
)
def test_a_list_that_can_be_read_in_two_ways_is_refused(entry):
    """The object store might delete another object than the one that policies were asked about."""
    with pytest.raises(ServiceError, match="MalformedXML"):
        parse_deletions("bucket", f"<Delete><Object>{entry}</Object></Delete>".encode())


def test_only_errors_of_kms_get_its_prefix():
    codes = ("DisabledException", "IllegalLocationConstraintException", "IllegalVersioningConfigurationException")
    assert [to_client_error(ServiceError(code)).code for code in codes] == ["KMS.DisabledException", *codes[1:]]
