"""The chart lets each service for clients learn their addresses."""

import json

import pytest

from keystead.host.config.pods import PROBE_PORT
from tests.cluster.rendering import render_chart

pytestmark = pytest.mark.slow
COMPONENTS = ("cryptography", "identity", "kmip")
ENABLED = "identity.enabled=true,kmip.enabled=true"


@pytest.mark.parametrize("component", COMPONENTS)
def test_only_the_chosen_service_trusts_the_proxies(component: str) -> None:
    found = render_chart(ENABLED, f"{component}.service.trustedProxies={{192.0.2.0/28,2001:db8::1}}")
    for name in COMPONENTS:
        pod = found["Deployment", f"keystead-{name}"]["spec"]["template"]["spec"]
        variables = {variable["name"]: variable.get("value") for variable in pod["initContainers"][0]["env"]}
        proxies = json.loads(variables["POD_VALUES"]).get("trusted_proxies") or []
        assert proxies == (["192.0.2.0/28", "2001:db8::1"] if name == component else [])
        if name == component:  # the kubelet's own requests have no PROXY header
            for probe in ("readinessProbe", "livenessProbe"):
                assert pod["containers"][0][probe]["httpGet"]["port"] == PROBE_PORT


@pytest.mark.parametrize("proxy", ["0.0.0.0/0", "balancer.example"])
def test_a_proxy_must_be_an_address_or_a_limited_range(proxy: str) -> None:
    with pytest.raises(ValueError, match="trustedProxies"):
        render_chart(f"cryptography.service.trustedProxies={{{proxy}}}")


@pytest.mark.parametrize("component", ["identity", "kmip"])
def test_load_balancers_of_further_services_keep_the_addresses(component: str) -> None:
    found = render_chart(ENABLED, f"{component}.service.type=LoadBalancer")
    assert found["Service", f"keystead-{component}"]["spec"]["externalTrafficPolicy"] == "Local"
