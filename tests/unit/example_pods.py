"""The settings and services of an example installation in Kubernetes."""

from keystead.host.config.host_settings import TlsServerSettings
from keystead.host.config.pods import list_pod_services
from keystead.host.config.production import ProductionSettings
from keystead.host.data_directory import Installation

MODULES = dict.fromkeys(("module-1", "module-2"), False)
SETTINGS = ProductionSettings(
    domain="ab" * 32,
    region="us-east-1",
    modules=MODULES,
    database="postgresql://keystead@db/keystead",
    identity=True,
    kmip=TlsServerSettings(port=5696),
    events=True,
)
INSTALLATION = Installation(account_id="111122223333", region=SETTINGS.region, domain=SETTINGS.domain)
POD_SERVICES = list_pod_services(tuple(MODULES), SETTINGS)
