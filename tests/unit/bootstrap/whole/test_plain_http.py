"""Services refuse to serve other hosts without TLS. Their keys are missing, so they could not start anyway."""

import pytest

from keystead.bootstrap import identity, storage
from keystead.errors import ForbiddenError
from keystead.host.config import schema
from keystead.host.config.toml_io import dump
from tests.unit.bootstrap.region_configuration import make_region_configuration

COMMON_FIELDS = {"operator_key": "nowhere", "authentication": "unix:nowhere", "host": "192.0.2.1"}


def test_the_identity_service_needs_tls(tmp_path):
    configuration = schema.IdentityConfiguration(domain_directory="nowhere", domain="00" * 32, **COMMON_FIELDS)
    (tmp_path / "identity.toml").write_text(dump(configuration))
    with pytest.raises(ForbiddenError, match="needs TLS"):
        identity.serve(tmp_path / "identity.toml")


def test_the_storage_service_needs_tls(tmp_path):
    configuration = schema.StorageConfiguration(
        regions=[make_region_configuration(tmp_path)],
        object_store="unix:nowhere",
        object_store_credentials="nowhere",
        **COMMON_FIELDS,
    )
    (tmp_path / "storage.toml").write_text(dump(configuration))
    with pytest.raises(ForbiddenError, match="needs TLS"):
        storage.serve(tmp_path / "storage.toml")
