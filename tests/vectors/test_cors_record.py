"""The name and the content of the record of a bucket's CORS rules (``spec/storage-service.md``)."""

from tests.simulators.object_store import Entry
from tests.unit.services.storage.installation import run_with_installation

PATH = "keystead-system/cors/bucket"
RULE = b"<CORSRule><AllowedOrigin>https://example.com</AllowedOrigin><AllowedMethod>GET</AllowedMethod></CORSRule>"
RECORD = (
    b'<?xml version="1.0" encoding="UTF-8"?>\n'
    b'<CORSConfiguration xmlns="http://s3.amazonaws.com/doc/2006-03-01/">%b</CORSConfiguration>' % RULE
)


def test_rules_are_stored_as_this_record():
    async def scenario(one):
        await one.call("PUT", "/bucket?cors", body=b"<CORSConfiguration> %b </CORSConfiguration>" % RULE)
        assert (await one.store.get(PATH))[0] == RECORD

    run_with_installation(scenario)


def test_this_record_allows_only_its_origin():
    async def scenario(one):
        one.store.entries[PATH] = Entry(RECORD, {}, {})
        for origin, status in (("https://example.com", 200), ("https://example.org", 403)):
            headers = {"Origin": origin, "Access-Control-Request-Method": "GET"}
            assert (await one.call("OPTIONS", "/bucket/old", headers)).status == status

    run_with_installation(scenario)
