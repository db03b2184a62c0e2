"""The text with which the errors of all protocols describe a request quota."""

from typing import Final, Literal, TypeAlias

ServiceWithQuotas: TypeAlias = Literal["authentication", "cryptography", "keystores", "kmip", "storage"]
_SERVICES_OF_CHART: Final = ("authentication", "cryptography", "kmip")


def describe_quota(name: str, rate: float, service: ServiceWithQuotas) -> str:
    """Name a quota, its value, and the setting that raises it. ``rate`` is this server's share of the quota."""
    text = (
        f"The request quota {name} allows {round(rate, 6):.12g} per second on this server. To raise it, add "
        f'"{name}=RATE" to request_quotas in keystead.toml on each host, and run `keystead host apply`.'
    )
    if service in _SERVICES_OF_CHART:
        text += f" With Helm, set the value {service}.config.request_quotas.{name}=RATE instead."
    return text
