"""Creates a domain on one host with the command of ``systemd.md``, and adds a module to it."""

from tests.acceptance.production_hosts import retry_until_success
from tests.hosts import pages
from tests.hosts.joining import approve, wait_for_status
from tests.hosts.machines import Machine
from tests.hosts.site import Site

PUBLIC_LISTEN_OPTIONS = " --host 0.0.0.0 --tls-name keys.example"
"""Without these options, a host serves only local clients."""
OPERATOR_KEYS = ("operator_key",)


def set_up_host(site: Site, options: str = "") -> Machine:
    """Return a host after the first command of ``systemd.md``, run with additional options."""
    host = site.create_machine("host-a")
    site.type_command(host, pages.read_commands("systemd.md", "systemd")[0] + PUBLIC_LISTEN_OPTIONS + options)
    site.add_serving_host(host)
    return host


def read_domain_id(host: Machine) -> str:
    """Return the ID of a host's domain."""
    return host.run("cat /var/lib/keystead/module-1/pin")


def add_module(site: Site, host: Machine, settings: str = "", starting: str = "") -> None:
    """Add a third module, optionally with additional configuration lines and another start command."""
    adding = pages.read_commands("add-and-remove-modules.md", "With systemd or another service manager")
    *preparing, identifying, request = [one for one in adding if "link" not in one]
    start = next(place for place, one in enumerate(preparing) if one.startswith("systemctl"))
    site.type_command(host, "\n".join(preparing[:start]))
    for line in settings.splitlines():
        host.run(f"sed -i '/^{line.split()[0]} = /d' /etc/keystead/module-3.toml")
    host.prepend("/etc/keystead/module-3.toml", settings)
    site.type_command(host, "\n".join([preparing[0], starting or preparing[start], *preparing[start + 1 :]]))
    retry_until_success(lambda: site.type_command(host, identifying))
    approve(site, host, request, OPERATOR_KEYS)
    wait_for_status(host, "3, 3 of them live")
