"""Every configuration field is shared, restored only or local."""

import pytest

from keystead.backup.settings.value import FILE_FIELDS
from keystead.host.config.schema import RegionConfiguration, ServedRegionConfiguration
from keystead.host.config.service_table import SERVICES
from keystead.host.config.shared_fields import RESTORED_FIELDS, SHARED_FIELDS

ALWAYS_LOCAL = """
    directory domain_directory operator_key signing_key repository register region regions name
    domain pin archiver key_stores partners strict group_may_connect
    listen listener monitoring metrics_port audit_listen trails modules authentication events others
    remote_modules remote_authentication remote_key_stores remote_events cores cache_mib
"""
LOCAL = {
    "device": "library token pin_file domain_keys domain_file",
    "module": "root_slot device keeper keepers",
    "coordinator": "hosts",
    "authentication": "hosts fetcher",
    "cryptography": "hosts clocks link",
    "storage": "hosts object_store_credentials object_store_folder",
    "identity": "hosts",
    "kmip": "hosts",
    "fetcher": "bearer_token_files",
    "keystores": "backing request_quotas",
    "link": "hosts host port offers peers sockets front_ends address probe_port probed contacts",
    "database": "hosts public_directory programs sockets",
    "metrics": "processes",
}


@pytest.mark.parametrize("service", SERVICES)
def test_every_field_has_exactly_one_class(service: str) -> None:
    """List a new field in ``shared_fields.py``, or above if it is a path, a trusted key or specific to a machine."""
    fields = set(SERVICES[service].schema.__struct_fields__)
    if "regions" in fields:
        fields |= {
            *(RegionConfiguration if service == "authentication" else ServedRegionConfiguration).__struct_fields__
        }
    shared = SHARED_FIELDS.get(service, ())
    if "port" in shared:  # the address travels beside the fields
        shared += ("host",)
    local = [*fields.intersection(ALWAYS_LOCAL.split()), *LOCAL.get(service, "").split(), *FILE_FIELDS.get(service, ())]
    assert sorted([*shared, *RESTORED_FIELDS.get(service, ()), *local]) == sorted(fields)
