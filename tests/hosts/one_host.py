"""Creates a domain on one host with the command of ``systemd.md``, and adds a module to it."""

from tests.acceptance.production_hosts import patiently
from tests.hosts import pages
from tests.hosts.joining import approve, status_with
from tests.hosts.machines import Machine
from tests.hosts.site import Site

SERVING = " --host 0.0.0.0 --tls-name keys.example"
"""Without these options, a host serves only local clients."""
OPERATOR = ("operator_key",)


def founded(site: Site, options: str = "") -> Machine:
    """Return a host after the first command of ``systemd.md``, run with additional options."""
    host = site.machine("host-a")
    site.type(host, pages.commands("systemd.md", "systemd")[0] + SERVING + options)
    site.serve_from(host)
    return host


def domain_of(host: Machine) -> str:
    """Return the ID of a host's domain."""
    return host.run("cat /var/lib/keystead/module-1/pin")


def add_module(site: Site, host: Machine, settings: str = "", starting: str = "") -> None:
    """Add a third module, optionally with additional configuration lines and another start command."""
    adding = pages.commands("add-and-remove-modules.md", "With systemd or another service manager")
    *preparing, identifying, request = [one for one in adding if "link" not in one]
    start = next(place for place, one in enumerate(preparing) if one.startswith("systemctl"))
    site.type(host, "\n".join(preparing[:start]))
    for line in settings.splitlines():
        host.run(f"sed -i '/^{line.split()[0]} = /d' /etc/keystead/module-3.toml")
    host.prepend("/etc/keystead/module-3.toml", settings)
    site.type(host, "\n".join([preparing[0], starting or preparing[start], *preparing[start + 1 :]]))
    patiently(lambda: site.type(host, identifying))
    approve(site, host, request, OPERATOR)
    status_with(host, "3, 3 of them live")
