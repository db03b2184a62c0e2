"""The features that the manual calls previews, and the line that says so when an operator first sets one up."""

from enum import StrEnum

from keystead.host.terminal import print_message


class Preview(StrEnum):
    """A feature that keeps the promises of compatibility, but is more likely to have faults than the core."""

    RECOVERY_MEMBERS = "recovery members"
    ROOT_SECRETS_IN_MEMORY = "root secrets in memory"
    HSMS = "HSMs"
    KEY_STORES = "key stores"
    SEVERAL_REGIONS = "several regions"
    SHREDDING_RULES = "shredding rules"


def announce_preview(feature: Preview) -> None:
    """Say on standard error that a feature is a preview. Call this only when the feature is first set up."""
    print_message(f"{feature} are a preview, and more likely to have faults; see 'keystead help known-issues'")
