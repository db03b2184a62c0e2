"""Status reports on the download of identity providers' public keys (``spec/web-identity.md``, section 2).

The authentication service sends these reports as ``Sample`` values, like metrics. The metrics exporter does not publish
them, because identity providers can influence their labels.
"""

from collections.abc import Iterable, Sequence
from typing import Final

from keystead.core.common_metrics import Sample

DOWNLOAD_FAILED_METRIC_NAME: Final = "issuer_fetch_failure"
UNUSABLE_KEY_METRIC_NAME: Final = "issuer_key_skipped"
ISSUER_WITHOUT_FETCHER_METRIC_NAME: Final = "issuer_without_fetcher"
"""Reports an issuer whose keys this host cannot download, because it runs no fetcher."""
KEY_DOWNLOADS_DISABLED_REPORT: Final = Sample("no_fetcher", (), 1.0)
_MAX_METRIC_LABEL_CHARACTERS: Final = 600
_MAX_SKIPPED_KEYS_LISTED: Final = 10


def build_issuer_status_metric(kind: str, url: str, *texts: str) -> Sample:
    """Return a status report about the issuer with this URL, in the form of a metric sample."""
    return Sample(kind, (url, *[text[:_MAX_METRIC_LABEL_CHARACTERS] for text in texts]), 1.0)


def build_metrics_for_unusable_keys(url: str, descriptions: Sequence[str]) -> list[Sample]:
    """Return a report for each of the first few unusable keys of an issuer, and one that counts the rest."""
    texts = list(descriptions[:_MAX_SKIPPED_KEYS_LISTED])
    if others := len(descriptions) - len(texts):
        texts.append(f"{others} more of its keys")
    return [build_issuer_status_metric(UNUSABLE_KEY_METRIC_NAME, url, text) for text in texts]


def list_issuer_key_download_failures(samples: Iterable[Sample]) -> dict[str, str]:
    """Return why keys cannot be fetched, by issuer URL."""
    failures = {}
    for sample in samples:
        match sample.labels:
            case (url, cause) if sample.metric == DOWNLOAD_FAILED_METRIC_NAME:
                failures[url] = cause
            case (url,) if sample.metric == ISSUER_WITHOUT_FETCHER_METRIC_NAME:
                failures[url] = explain_how_to_supply_issuer_keys(url)
    return failures


def list_unusable_issuer_keys(samples: Iterable[Sample], url: str) -> list[str]:
    """Return the unusable keys in an issuer's fetched key set, each with the reason."""
    return [
        sample.labels[-1]
        for sample in samples
        if sample.metric == UNUSABLE_KEY_METRIC_NAME and sample.labels[:1] == (url,)
    ]


def explain_how_to_supply_issuer_keys(url: str) -> str:
    """Return the advice for a host that runs no fetcher, the service that downloads issuers' public keys.

    The advice tells the operator how else to supply the keys of the issuer at ``url``.
    """
    host = url.removeprefix("https://").partition("/")[0]
    return (
        f"this host runs no fetcher. Unless another host has one, pass --issuer-host {host} to keystead up or keystead "
        "host add-service fetcher, or register the issuer with --keys (docs/how-to/web-identity.md)"
    )
