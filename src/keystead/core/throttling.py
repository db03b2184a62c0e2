"""The text with which the errors of all protocols describe a request quota."""


def describe_quota(name: str, rate: float) -> str:
    """Name a quota, its value, and the setting that raises it. ``rate`` is this server's share of the quota."""
    return (
        f"The request quota {name} allows {round(rate, 6):.12g} per second on this server. An operator can raise it "
        f"with request_quotas = {{ {name} = RATE }} in the service's configuration file or, if keystead up runs the "
        f"server, with its option --request-quota {name}=RATE."
    )
