"""Makes a real audit trail for the vectors of ``spec/audit-trail.md``: ``python -m tools.make_audit_fixture``.

ML-DSA signatures are random, so the output is different each time.
"""

import json
from pathlib import Path
from typing import Final

from tests.simulators.modules import FrontEnd, ModuleDomain

FIXTURE: Final = Path(__file__).parent / "audit_fixture.json"


def build_fixture() -> list[str]:
    """Return the audit files of a module that was started twice; the second file's last record is unsigned."""
    domain = ModuleDomain(1).install_domain_key()
    (host,) = domain.hosts
    front_end = FrontEnd(domain)
    key = front_end.create()
    request = {"KeyId": key, "Plaintext": "QQ==", "EncryptionContext": {"colour": "blue"}}
    front_end.call_successfully("Encrypt", request, front_end.records[key])
    host.module.close()
    host.start()
    domain.clock.time += 1000
    restarted = FrontEnd(domain)
    restarted.call_successfully("DescribeKey", {"KeyId": key}, front_end.records[key])
    host.module.sign_audit_trail()
    stranger = "arn:aws:iam::111122223333:user/stranger"
    restarted.submit_one("DescribeKey", json.dumps({"KeyId": key}).encode(), front_end.records[key], principal=stranger)
    return [host.log.read(part).hex() for part in (1, 2)]


if __name__ == "__main__":
    FIXTURE.write_text(json.dumps(build_fixture(), indent=1) + "\n")
