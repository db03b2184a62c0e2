"""The advice when the database cannot be saved before a recovery."""

import pytest

from keystead.admin.repository.recovery_safeguards import save_database
from keystead.errors import OperatorError
from keystead.host.advice import select_cluster


@pytest.mark.parametrize("directory", ["no/parent", "public"])
@pytest.mark.parametrize("cluster", [(), ("--namespace", "kms")])
def test_another_directory_is_advised_only_where_it_is_accepted(tmp_path, cluster, directory):
    (tmp_path / "public").mkdir()
    (tmp_path / "public").chmod(0o777)
    with select_cluster(cluster), pytest.raises(OperatorError) as raised:
        save_database(tmp_path, tmp_path / directory)
    assert ("--save-in" in raised.value.next_step) == (not cluster)
