"""The systemd drop-ins that follow from a host's settings. Those with other names are the operator's."""

from collections.abc import Callable
from pathlib import Path
from typing import Final
from urllib.parse import parse_qs, unquote

from keystead.admin.common import systemd_units
from keystead.admin.provision.setup.install_files import prepend_root_directory
from keystead.core.database_urls import split_database_url
from keystead.host.config.host_settings import HostSettings
from keystead.host.service_names import AUTHENTICATION_SERVICE, COORDINATOR_SERVICE
from keystead.host.system import HostDisk
from keystead.host.terminal import print_message

NETWORK_DROP_IN: Final = """\
# The unit has no network, but the database is reached over it.
[Service]
PrivateNetwork=no
RestrictAddressFamilies=AF_INET AF_INET6
"""


def build_drop_ins(settings: HostSettings, format_write_access: Callable[[Path], str]) -> dict[Path, str]:
    """Return the text of each drop-in. The lines for a directory depend on where the host has mounted it."""
    drop_ins = {}
    if settings.database is not None and _is_remote_database(settings.database):
        for service in (COORDINATOR_SERVICE, AUTHENTICATION_SERVICE):
            drop_ins[systemd_units.UNIT_DIRECTORY / f"keystead-{service}.service.d/network.conf"] = NETWORK_DROP_IN
    if access := "".join(format_write_access(Path(path)) for path in settings.audit_archives if "://" not in path):
        drop_ins[systemd_units.ARCHIVE_DROP_IN] = f"# The archiver may write to its directories.\n[Service]\n{access}"
    return drop_ins


def write_drop_ins(root: Path, before: HostSettings, after: HostSettings) -> None:
    """Write the drop-ins that are missing, or that a change of settings affects. An edited one is saved aside."""
    old, new = (build_drop_ins(settings, systemd_units.format_write_access) for settings in (before, after))
    for path in old | new:
        file = prepend_root_directory(root, path)
        disk = HostDisk(file.parent, public=True)
        present = None if (content := disk.read(file.name)) is None else content.decode(errors="replace")
        if present == new.get(path) or (present is not None and old.get(path) == new.get(path)):
            continue
        if content is not None and present != old.get(path):
            disk.write(f"{file.name}.edited", content)
            print_message(f"saved {path} as {file.name}.edited", "put lines of your own into a drop-in of your own")
        if path in new:
            systemd_units.write_public_file(file, new[path])
            file.parent.chmod(0o755)
        else:
            disk.unlink(file.name)
        if root == Path("/"):
            systemd_units.reload_systemd()


def _is_remote_database(url: str) -> bool:
    """Return whether a database is reached over the network rather than a Unix socket."""
    parts = split_database_url(url)
    hosts = [unquote(authority.rpartition("@")[2]) for authority in parts.netloc.split(",")]
    return any(host and not host.startswith("/") for host in (*hosts, *parse_qs(parts.query).get("host", [])))
