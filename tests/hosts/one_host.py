"""Creates a domain on one host with the command of ``systemd.md``, and adds a module to it."""

import re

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


def start_module(host: Machine, command: str = "") -> str:
    """Start another module, and return the command that requests its addition with the fingerprint from its log."""
    command = command or pages.read_commands("add-and-remove-modules.md", "With systemd or another service manager")[0]
    printed = host.try_run(command).stdout
    advice = re.search(r"(journalctl -u \S+), .* --fingerprint (\S+)", printed)
    assert advice, printed
    retry_until_success(lambda: host.run(f"{advice[1]} | grep -F {advice[2]}"))
    return f"{command} --fingerprint {advice[2]}"


def add_module(site: Site, host: Machine, command: str = "") -> None:
    """Add a third module, optionally with another command than the guide's."""
    approve(site, host, start_module(host, command), OPERATOR_KEYS)
    wait_for_status(host, "3, 3 of them live")
