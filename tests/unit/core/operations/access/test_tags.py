"""TagResource, UntagResource, ListResourceTags, and the key's policies."""

import pytest

from keystead.core.protocols.aws_json.shapes import Tag
from keystead.identifiers import KeyId
from tests.simulators.operations import SimulatedService, expect_service_error


@pytest.fixture
def service() -> SimulatedService:
    """A service without keys."""
    return SimulatedService()


@pytest.fixture
def key_id(service: SimulatedService) -> KeyId:
    """A new key."""
    return service.create()


def _make_tags(**tags: str) -> list[Tag]:
    return [Tag(tag_key=key, tag_value=value) for key, value in tags.items()]


def _list_tags(service: SimulatedService, key_id: KeyId) -> dict[str, str]:
    return {tag.tag_key: tag.tag_value for tag in service.call("ListResourceTags", key_id=key_id).tags}


def test_tags_are_added_overwritten_and_removed(service: SimulatedService, key_id: KeyId) -> None:
    """A tag keeps its position when its value changes. Removing a missing tag is not an error."""
    assert service.call("TagResource", key_id=key_id, tags=_make_tags(a="1", b="2")) is None
    service.call("TagResource", key_id=key_id, tags=_make_tags(c="3", a="4"))
    assert list(_list_tags(service, key_id).items()) == [("a", "4"), ("b", "2"), ("c", "3")]
    assert service.call("UntagResource", key_id=key_id, tag_keys=["a", "none", "c"]) is None
    assert _list_tags(service, key_id) == {"b": "2"}
    service.call("UntagResource", key_id=key_id, tag_keys=["b"])
    assert _list_tags(service, key_id) == {}
    assert service.read_key_metadata(key_id).tags == b""


def test_a_key_has_at_most_50_tags(service: SimulatedService, key_id: KeyId) -> None:
    """Overwriting tags does not count."""
    service.call("TagResource", key_id=key_id, tags=_make_tags(**{f"t{number}": "" for number in range(50)}))
    service.call("TagResource", key_id=key_id, tags=_make_tags(t7="new"))
    with expect_service_error("TagException", "Too many tags"):
        service.call("TagResource", key_id=key_id, tags=_make_tags(more=""))


def test_the_number_of_tags_is_checked_first(service: SimulatedService, key_id: KeyId) -> None:
    """Checking each character of thousands of tags would be slow."""
    with expect_service_error("TagException", "Too many tags"):
        service.call("TagResource", key_id=key_id, tags=_make_tags(**{f"t&{number}": "" for number in range(51)}))


def test_duplicate_and_reserved_tags_are_refused(service: SimulatedService, key_id: KeyId) -> None:
    """The reserved prefix ignores case, and applies to UntagResource as well."""
    with expect_service_error("TagException", "Duplicate tag keys"):
        service.call("TagResource", key_id=key_id, tags=_make_tags(a="1") + _make_tags(a="1"))
    for key in ("aws:x", "Aws:x"):
        with expect_service_error("TagException", "Tags beginning with aws: are reserved"):
            service.call("TagResource", key_id=key_id, tags=_make_tags(**{key: ""}))
        with expect_service_error("TagException", "Tags beginning with aws: are reserved"):
            service.call("UntagResource", key_id=key_id, tag_keys=[key])
    assert service.read_key_metadata(key_id).generation == 1


def test_tags_allow_letters_of_any_language_and_some_signs(service: SimulatedService, key_id: KeyId) -> None:
    """In keys and values."""
    tags = {"Größe 2": "", "責任者": "me@example.org/a_b.c:d=e+f-g"}
    service.call("TagResource", key_id=key_id, tags=_make_tags(**tags))
    assert _list_tags(service, key_id) == tags
    for wrong in ({"a&b": ""}, {"a": "b\t"}, {"a": "<"}):
        with expect_service_error("TagException", "Invalid tag"):
            service.call("TagResource", key_id=key_id, tags=_make_tags(**wrong))


def test_get_key_policy_returns_the_exact_text(service: SimulatedService, key_id: KeyId) -> None:
    """Byte for byte, including white space."""
    policy = '{ "Id":\t"mine" }\n'
    assert service.call("PutKeyPolicy", key_id=key_id, policy=policy) is None
    for name in (None, "default"):
        answer = service.call("GetKeyPolicy", key_id=key_id, policy_name=name)
        assert (answer.policy, answer.policy_name) == (policy, "default")
    assert service.call("ListKeyPolicies", key_id=key_id).policy_names == ["default"]


def test_a_key_has_only_the_default_policy_name(service: SimulatedService, key_id: KeyId) -> None:
    """For reading and writing."""
    with expect_service_error("NotFoundException", "No such policy exists"):
        service.call("GetKeyPolicy", key_id=key_id, policy_name="other")
    with expect_service_error("NotFoundException", "No such policy exists"):
        service.call("PutKeyPolicy", key_id=key_id, policy_name="other", policy="{}")


def test_the_authorizer_checks_new_policies(service: SimulatedService, key_id: KeyId) -> None:
    """It is told whether the caller bypasses the lockout check."""
    service.authorizer.refused_policies = {"{}"}
    with expect_service_error("MalformedPolicyDocumentException"):
        service.call("PutKeyPolicy", key_id=key_id, policy="{}")
    service.call("PutKeyPolicy", key_id=key_id, policy="{}", bypass_policy_lockout_safety_check=True)
    assert service.call("GetKeyPolicy", key_id=key_id).policy == "{}"
