"""Sets up SoftHSM on a machine, following the guides for HSMs and for custom key stores."""

from typing import Any

from tests.acceptance.probes import wait_until
from tests.acceptance.production_hosts import retry_until_success
from tests.hosts import images, pages
from tests.hosts.machines import Machine
from tests.hosts.site import Site
from tests.simulators.soft_hsm import PASSWORD

HSM_PAGE, KEY_STORE_PAGE = "hardware-security-modules.md", "custom-key-stores.md"
TOKEN_DIRECTORY = "/var/lib/tokens"
_TRUST_ANCHOR = "the anchor"


def prepare_hsm(site: Site, host: Machine, *labels: str) -> None:
    """Install the HSM dependencies, initialize tokens, and write their PIN to the file ``pin``."""
    site.type_command(host, f"cd {images.CHECKOUT} && {pages.find_inline_code(HSM_PAGE, 'Prepare', 'deploy/')}")
    host.write("/etc/softhsm/softhsm2.conf", f"directories.tokendir = {TOKEN_DIRECTORY}\nlog.level = ERROR\n")
    host.write("pin", PASSWORD, 0o600)
    for label in labels:
        initializing = pages.substitute(
            pages.read_commands(HSM_PAGE, "Prepare")[1], {"--label keystead": f"--label {label}"}
        )
        site.type_command(host, f"mkdir -p {TOKEN_DIRECTORY}; SO_PIN=officer-9 PIN=$(cat pin)\n{initializing}")


def grant_token_access(host: Machine, unit: str) -> None:
    """Let a unit write the token directory. Unlike real HSMs, SoftHSM writes files."""
    host.run(f"chown -R {unit.removesuffix('@')} {TOKEN_DIRECTORY}")
    host.write(f"/etc/systemd/system/{unit}.service.d/tokens.conf", f"[Service]\nReadWritePaths={TOKEN_DIRECTORY}\n")
    host.run("systemctl daemon-reload")


def write_key_store_files(host: Machine) -> None:
    """Write the configuration and the trust anchor of the guide's HSM cluster."""
    backing = pages.read_listings(KEY_STORE_PAGE, "Configure HSMs and proxies", "toml")[0]
    host.write("key-stores.toml", backing[backing.index("[clusters") :])
    host.write("customerCA.crt", _TRUST_ANCHOR)


def create_connected_key_store(kms: Any) -> str:
    """Create and connect a custom key store in the guide's HSM cluster, and return its ID."""
    cluster = {"CloudHsmClusterId": "cluster-a2b3c4d5e6f", "TrustAnchorCertificate": _TRUST_ANCHOR}
    response = retry_until_success(
        lambda: kms.create_custom_key_store(CustomKeyStoreName="hsm", KeyStorePassword=PASSWORD, **cluster)
    )
    kms.connect_custom_key_store(CustomKeyStoreId=response["CustomKeyStoreId"])
    wait_until(lambda: kms.describe_custom_key_stores()["CustomKeyStores"][0]["ConnectionState"] == "CONNECTED")
    return response["CustomKeyStoreId"]
