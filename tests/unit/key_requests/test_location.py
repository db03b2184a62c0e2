"""Front ends and modules agree on where a page ends whose records are too large for a frame."""

from keystead.core.operations import paging
from keystead.transport.modules.module_pool import MAX_FRAME_CONTENT_BYTES
from tests.simulators.regions import NEAR, RegionInMemory, Regions


def test_shortened_pages_contain_every_entry_once(monkeypatch):
    regions = Regions((NEAR,))
    retirer = {"RetiringPrincipal": regions.principal}
    for number in range(5):
        key = regions.call_successfully(NEAR, "CreateKey", Description="d" * 8_000)["KeyMetadata"]["KeyId"]
        regions.call_successfully(NEAR, "CreateAlias", AliasName=f"alias/{number}", TargetKeyId=key)
        grant = {"GranteePrincipal": regions.principal, "Operations": ["Decrypt"], **retirer}
        regions.call_successfully(NEAR, "CreateGrant", KeyId=key, **grant)
    items, execute = [], RegionInMemory._execute  # noqa: SLF001

    def record_item(region, item):
        items.append(item)
        return execute(region, item)

    monkeypatch.setattr(RegionInMemory, "_execute", record_item)
    monkeypatch.setattr(paging, "MAX_RECORD_BYTES_PER_PAGE", 20_000)
    lists = (("ListKeys", "Keys", {}), ("ListAliases", "Aliases", {}), ("ListRetirableGrants", "Grants", retirer))
    for operation, field, members in lists:
        pages = [regions.call_successfully(NEAR, operation, **members)]
        assert len(items[-1].keys) == 3
        while pages[-1]["Truncated"]:
            pages.append(regions.call_successfully(NEAR, operation, Marker=pages[-1]["NextMarker"], **members))
        assert [len(page[field]) for page in pages] == [2, 2, 1]
        assert len({str(entry) for page in pages for entry in page[field]}) == 5


def test_a_full_page_leaves_room_for_the_largest_record():
    assert MAX_FRAME_CONTENT_BYTES - paging.MAX_RECORD_BYTES_PER_PAGE > 1024 * 1024
