"""What object stores do to headers leaves the description as it was sealed."""

from hypothesis import example, given
from hypothesis import strategies as st

from keystead.core.objects.descriptions import (
    encode_authenticated_headers,
    list_metadata_names_with_empty_value,
    parse_object_metadata_headers,
    select_persistent_headers,
)

NAMES = st.sampled_from(["content-type", "content-disposition", "content-language", "x-amz-meta-a", "x-amz-meta-b"])
VALUES = st.text(st.characters(exclude_categories=["Cc", "Cs"]), max_size=20)


@given(st.dictionaries(NAMES, VALUES))
@example({"content-type": "", "x-amz-meta-a": "\u00a0"})
@example({"content-type": " "})
def test_a_sealed_description_round_trips(headers):
    """Characters are bytes on the way there, and text on the way back.

    HTTP drops outer spaces in both directions. Empty headers may be lost, so they are remembered.
    Some object stores choose a missing content type.
    """
    received = {name: value.encode().decode("latin-1").strip(" \t") for name, value in headers.items()}
    sent = parse_object_metadata_headers(received)
    returned = {name.title(): value.encode("latin-1").decode().strip(" \t") for name, value in sent.items()}
    returned = {name: value for name, value in returned.items() if value} | {"Cache-Control": "private"}
    returned.setdefault("Content-Type", "text/plain")
    returned |= dict.fromkeys(list_metadata_names_with_empty_value(sent), "")
    assert encode_authenticated_headers(select_persistent_headers(sent)) == encode_authenticated_headers(returned)
