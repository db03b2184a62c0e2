"""Creates a domain on several hosts with the commands of ``join-hosts.md``."""

import re

from tests.acceptance.production_hosts import retry_until_success
from tests.hosts import pages
from tests.hosts.machines import Machine
from tests.hosts.site import Site

PAGE = "join-hosts.md"
HOST_NAMES = ("host-a", "host-b", "host-c")
_START_SSHD = """
mkdir -p /etc/ssh /run/sshd
echo 'Authorized use only.' > /etc/issue.net
echo 'Banner /etc/issue.net' > /etc/ssh/sshd_config
echo 'test -z "$SSH_CLIENT" || printf "Welcome {back}"' > .bashrc
test -e /etc/ssh/ssh_host_ed25519_key || ssh-keygen -q -t ed25519 -N '' -f /etc/ssh/ssh_host_ed25519_key
systemd-run --quiet /usr/sbin/sshd -D
"""


def create_laptop(site: Site) -> Machine:
    """Return an operator's computer with an SSH key."""
    laptop = site.create_machine("laptop")
    laptop.write(".ssh/config", "StrictHostKeyChecking accept-new\n")
    laptop.run("ssh-keygen -q -t ed25519 -N '' -f .ssh/id_ed25519")
    return laptop


def start_sshd(host: Machine, laptop: Machine) -> None:
    """Let the operator log in as root until the next boot, past a banner and a greeting."""
    host.write(".ssh/authorized_keys", laptop.read(".ssh/id_ed25519.pub"))
    host.run(_START_SSHD)


def set_up_three_hosts(site: Site) -> list[Machine]:
    """Return hosts that serve behind the load balancer. The first one has the operators' keys."""
    site.start_database()
    first, *others = hosts = [site.create_machine(name) for name in HOST_NAMES]
    create_domain(site, first)
    fingerprint = invite(site, first)
    for host in others:
        join(site, host, first, fingerprint)
    site.configure_load_balancer()
    return hosts


def create_domain(site: Site, host: Machine) -> None:
    """Create the domain on its first host."""
    site.type_command(host, pages.read_commands(PAGE, "Add a host")[0])
    site.add_serving_host(host)


def invite(site: Site, host: Machine) -> str:
    """Write an invitation, and return its fingerprint."""
    return find_fingerprint(site.type_command(host, pages.read_commands(PAGE, "Add a host")[1]))


def join(site: Site, host: Machine, inviting: Machine, fingerprint: str) -> None:
    """Apply with a host's invitation, and approve the application there with a quorum."""
    applying, *approving = pages.read_commands(PAGE, "Add a host")[2:]
    inviting.copy("invitation.json", host)
    if b'"settings"' not in host.read("invitation.json"):  # as the last release advises
        applying += " --host 0.0.0.0 --tls-name keys.example"
    site.type_command(host, pages.substitute(applying, {"SHA256:...": fingerprint, "host-b": host.name}))
    host.copy("/var/lib/keystead/application.json", inviting)
    for command in approving:
        site.type_command(inviting, command.replace("host-b", host.name))
    site.add_serving_host(host)


def share_settings(site: Site, host: Machine, source: Machine) -> None:
    """Carry the settings from ``source`` to a host that has joined, without SSH."""
    requesting, sending, receiving = pages.read_commands(PAGE, "Share the settings")
    requested = site.type_command(host, requesting)
    host.copy("settings", source)
    sent = site.type_command(source, pages.substitute(sending, {"SHA256:...": find_fingerprint(requested)}))
    source.copy("settings.age", host)
    source.run("rm settings settings.age")
    site.type_command(host, pages.substitute(receiving, {"SHA256:...": find_fingerprint(sent)}))


def find_fingerprint(printed: str) -> str:
    """Return the first fingerprint in the output of a command."""
    return re.findall(r"SHA256:[\w+/]+", printed)[0]


def approve(site: Site, host: Machine, request: str, signers: tuple[str, ...] = ("ada", "cy")) -> str:
    """Run a ``keystead domain request`` command, then sign and install the request with a quorum."""
    file = re.findall(r"written: (\S+);", site.type_command(host, request))[0]
    for signer in signers:
        site.type_command(host, f"keystead operator sign {file} --key {signer} --output {file}.{signer}")
    return site.type_command(host, f"keystead domain install {file} {' '.join(f'{file}.{name}' for name in signers)}")


def find_printed_command(printed: str, beginning: str) -> str:
    """Return the command with a given beginning that another command's output suggests."""
    found = re.search(rf"(?:runuser .* -- )?{beginning}[^;,\n]*", printed)
    assert found, printed
    return found[0]


def wait_for_status(host: Machine, words: str) -> str:
    """Wait until the output of ``keystead status`` contains ``words``, and return it."""
    return retry_until_success(lambda: _require_words(host.try_run("keystead status").stdout, words))


def _require_words(printed: str, words: str) -> str:
    assert words in printed, printed
    return printed
