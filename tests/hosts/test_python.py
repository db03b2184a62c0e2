"""A host whose Python does not come from its distribution."""

import pytest

from tests.hosts import images
from tests.hosts.site import Site

pytestmark = [pytest.mark.slow, pytest.mark.timeout(1_200)]

INSTALL = f"{images.CHECKOUT}/deploy/systemd/install patroni"
LIST_INSTALLED = "ls /opt /etc/apt/apt.conf.d; stat --format=%y /opt/keystead* /usr/local/bin/keystead"
PRINT_TRUSTED = """
import ssl
from keystead.__main__ import main
main()
print("trusted:", *(authority["serialNumber"] for authority in ssl.create_default_context().get_ca_certs()))
"""


def test_the_installer_changes_nothing_with_a_python_that_the_services_cannot_run(site: Site) -> None:
    host = site.create_machine("keys")
    host.run(f"mkdir -p /etc/apt/apt.conf.d && cp --archive {images.PYTHON_PREFIX} ~/python")
    before = host.run(LIST_INSTALLED)

    hidden = host.try_run(f"PATH=~/python/bin:$PATH {INSTALL}")
    assert hidden.returncode
    assert "their sandbox hides that directory" in hidden.stdout
    for closed in ("bin", f"lib/python{images.PYTHON_VERSION}/lib-dynload"):
        host.run(f"chmod o= {images.PYTHON_PREFIX}/{closed}")
        unreadable = host.try_run(INSTALL)
        assert unreadable.returncode
        assert "it fails for users other than root" in unreadable.stdout
        host.run(f"chmod o=rx {images.PYTHON_PREFIX}/{closed}")
    assert host.run(LIST_INSTALLED) == before


def test_the_systems_authorities_are_trusted_and_not_those_of_the_python(site: Site) -> None:
    host = site.create_machine("keys")
    host.run("openssl req -x509 -newkey ed25519 -noenc -subj /CN=private -set_serial 0x42 -keyout key -out private")
    host.run("install -D private /etc/ssl/certs/ca-certificates.crt")
    printed = host.run("/opt/keystead-[0-9]*/bin/python - --version", PRINT_TRUSTED.encode())
    assert printed.splitlines()[-1] == "trusted: 42"
