"""The authentication service can go on with an audit file that a command of root has begun."""

import os
from pathlib import Path
from tempfile import TemporaryDirectory

from keystead.admin.iam import principals
from keystead.identifiers import AccountId
from tests.simulators.identity_trail import initialize_authentication


def test_the_record_of_a_session_belongs_to_the_service():
    attachments = principals.PrincipalAttachments(policies=(), tags=())
    options = principals.TemporaryCredentialsOptions(name="", seconds=900, second_factor=False, attachments=attachments)
    owner = os.geteuid() or 65534
    with TemporaryDirectory() as folder:
        data = Path(folder)
        initialize_authentication(data, AccountId("111122223333"))
        for path in (data, *data.rglob("*")):
            os.chown(path, owner, -1)
        principals.issue_session(data, "root", options)
        assert list(data.rglob("1.log"))
        assert {path.stat().st_uid for path in data.rglob("*")} == {owner}
