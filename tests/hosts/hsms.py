"""Sets up SoftHSM on a machine, following the guides for HSMs and for custom key stores."""

from typing import Any

from tests.acceptance.probes import wait_until
from tests.acceptance.production_hosts import patiently
from tests.hosts import images, pages
from tests.hosts.machines import Machine
from tests.hosts.site import Site
from tests.simulators.soft_hsm import PASSWORD

HSMS, KEY_STORES = "hardware-security-modules.md", "custom-key-stores.md"
TOKENS = "/var/lib/tokens"
_ANCHOR = "the anchor"


def prepare_hsm(site: Site, host: Machine, *labels: str) -> None:
    """Install the HSM dependencies, initialize tokens, and write their PIN to the file ``pin``."""
    site.type(host, f"cd {images.CHECKOUT} && {pages.quoted(HSMS, 'Prepare', 'deploy/')}")
    host.write("/etc/softhsm/softhsm2.conf", f"directories.tokendir = {TOKENS}\nlog.level = ERROR\n")
    host.write("pin", PASSWORD, 0o600)
    for label in labels:
        initializing = pages.filled(pages.commands(HSMS, "Prepare")[1], {"--label keystead": f"--label {label}"})
        site.type(host, f"mkdir -p {TOKENS}; SO_PIN=officer-9 PIN=$(cat pin)\n{initializing}")


def give_tokens_to(host: Machine, unit: str) -> None:
    """Let a unit write the token directory. Unlike real HSMs, SoftHSM writes files."""
    host.run(f"chown -R {unit.removesuffix('@')} {TOKENS}")
    host.write(f"/etc/systemd/system/{unit}.service.d/tokens.conf", f"[Service]\nReadWritePaths={TOKENS}\n")
    host.run("systemctl daemon-reload")


def describe_key_stores(host: Machine) -> None:
    """Write the configuration and the trust anchor of the guide's HSM cluster."""
    backing = pages.listings(KEY_STORES, "Configure HSMs and proxies", "toml")[0]
    host.write("key-stores.toml", backing[backing.index("[clusters") :])
    host.write("customerCA.crt", _ANCHOR)


def connected_key_store(kms: Any) -> str:
    """Create and connect a custom key store in the guide's HSM cluster, and return its ID."""
    cluster = {"CloudHsmClusterId": "cluster-a2b3c4d5e6f", "TrustAnchorCertificate": _ANCHOR}
    made = patiently(
        lambda: kms.create_custom_key_store(CustomKeyStoreName="hsm", KeyStorePassword=PASSWORD, **cluster)
    )
    kms.connect_custom_key_store(CustomKeyStoreId=made["CustomKeyStoreId"])
    wait_until(lambda: kms.describe_custom_key_stores()["CustomKeyStores"][0]["ConnectionState"] == "CONNECTED")
    return made["CustomKeyStoreId"]
