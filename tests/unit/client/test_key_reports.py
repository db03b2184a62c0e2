"""What ``keystead key show`` and ``key create`` tell the owner of a key."""

from types import SimpleNamespace

import pytest

from keystead.client.key_reports import _fetch_rotation_schedule, build_report, describe_id_for_terraform


def read_warning(key_id, aliases):
    members = dict.fromkeys(("Arn", "KeyState", "KeySpec", "KeyUsage", "Origin"), "")
    remarks = describe_id_for_terraform(build_report({"KeyId": key_id, "CreationDate": 0, **members}, aliases, []))
    return "".join(f"{remark.text}\n" for remark in remarks)


@pytest.mark.parametrize("key_id", ["01a1c87b-cba4-4576-ad79-d845bbbeb845", "mrk-01a1c87bcba47576ad79d845bbbeb845"])
def test_nothing_is_said_of_an_id_that_terraform_accepts(key_id):
    assert read_warning(key_id, []) == ""


@pytest.mark.parametrize(
    "key_id", ["00be24f5-0060-84e6-b598-eb100f36dda1", "01a1c87b-cba4-7576-ad79-d845bbbeb845"], ids=["0.1", "0.8"]
)
def test_the_owner_of_an_older_key_is_told_to_use_an_alias(key_id):
    assert read_warning(key_id, ["alias/orders"]).endswith("give them alias/orders instead\n")
    assert f"create-alias --alias-name alias/NAME --target-key-id {key_id}" in read_warning(key_id, [])
    assert "create-alias" not in read_warning(key_id, None)


@pytest.mark.parametrize("waiting", [{}, {"OnDemandRotationStartDate": 1_800_000_000}])
def test_a_rotation_that_waits_for_a_region_is_named(waiting):
    client = SimpleNamespace(request=lambda *_, **__: {"KeyRotationEnabled": False, **waiting})
    remarks = []
    assert _fetch_rotation_schedule(client, "arn", remarks) == (0, "")
    assert ("uses its old material" in str(remarks)) is bool(waiting)
