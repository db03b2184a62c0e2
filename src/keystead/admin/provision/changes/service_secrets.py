"""Gives the services the keys and credentials that a change of settings calls for. Each step may be repeated."""

from pathlib import Path
from urllib.parse import parse_qsl

from keystead.admin.domain import files
from keystead.admin.provision.changes import service_files
from keystead.admin.provision.changes.settings_checks import needs_object_store_credentials
from keystead.admin.provision.changes.settings_plan import SettingsPlan
from keystead.admin.provision.database import database_password, database_users
from keystead.admin.provision.setup.install_files import prepend_root_directory
from keystead.admin.provision.setup.storage_setup import read_credentials_file
from keystead.backup.state import copy_mark
from keystead.core.database_urls import split_database_url
from keystead.host import service_names as names
from keystead.host.config import production
from keystead.host.config.service_table import SERVICES
from keystead.primitives import presence


def install_secrets(root: Path, plan: SettingsPlan) -> bool:
    """Write all but generated certificates. Return whether a copy of an operator's secret has changed."""
    settings, has_changed = plan.desired, False
    for name in SERVICES.keys() & plan.added:
        set_up_service(root, name, settings)
    if settings.database_password is not None and "database_password" in plan.touched:
        has_changed = database_password.install_password(root, settings, settings.database_password)
    if needs_object_store_credentials(root, plan):
        content = read_credentials_file(settings.object_store_credentials)
        has_changed |= _write_if_different(
            root, names.STORAGE_SERVICE, production.OBJECT_STORE_CREDENTIALS_FILE, content
        )
    storage_key = getattr(plan.after.get(names.STORAGE_SERVICE), "tls_key", None)
    is_copy = storage_key == str(production.STORAGE_CERTIFICATE_KEY_FILE)
    if settings.tls_key and is_copy and plan.touched & {"tls_key", "object_store"}:
        # The storage service cannot read the operator's key in the front end's directory.
        content = files.read_file_owned_by_service(prepend_root_directory(root, settings.tls_key))
        _write_if_different(root, names.STORAGE_SERVICE, production.STORAGE_CERTIFICATE_KEY_FILE.name, content)
    return has_changed


def set_up_service(root: Path, name: str, settings: production.ProductionSettings) -> None:
    """Give a service its key, and access to the database."""
    service, state = SERVICES[name], prepend_root_directory(root, production.STATE_DIRECTORY)
    if service.uses_database:
        _grant_database_access(root, name, settings.locate_repository(names.FRONT_END_SERVICE))
    if service.permission or service.publishes_key:
        public_key = service_files.ensure_operator_key(root, name)
        if service.publishes_key:
            path = production.CONFIGURATION_DIRECTORY / f"{name}.pub"
            service_files.write_public_file(root, path, f"{public_key.to_line(name)}\n".encode())
    if name == names.KEY_STORE_SERVICE and copy_mark.is_known_copy(state):
        # The database may list the original's key stores.
        service_files.write_private_file(root, name, copy_mark.PLACE_FILE, copy_mark.RESTORED_PLACE)


def _grant_database_access(root: Path, service: str, front_end_url: str) -> None:
    directory = prepend_root_directory(root, production.STATE_DIRECTORY / service)
    for _, value in parse_qsl(split_database_url(front_end_url).query):
        source = Path(value)
        if source.parent == production.FRONT_END_DIRECTORY and not presence.exists(directory / source.name):
            content = files.read_file_owned_by_service(prepend_root_directory(root, source))
            service_files.write_private_file(root, service, source.name, content)
    if root == Path("/"):  # the built-in cluster runs only there
        database_users.issue_missing_certificates([service])


def _write_if_different(root: Path, service: str, name: str, content: bytes) -> bool:
    path = prepend_root_directory(root, production.STATE_DIRECTORY / service / name)
    if presence.exists(path) and files.read_file_owned_by_service(path) == content:
        return False
    service_files.write_private_file(root, service, name, content)
    return True
