"""What a front end counts of its requests."""

import pytest

from keystead.core import metrics
from keystead.core.common_metrics import Metric, Sample
from keystead.core.metrics import BUCKET_BOUNDS_SECONDS
from keystead.errors import PeerUnavailable, ServiceError
from keystead.services.frontend.request_meter import RequestMetrics
from tests.unit.services.frontend.fakes import CONTENT_TYPE, KEY, FrontEnd, make_failure, run_with_front_end

ENCRYPT = f'{{"KeyId":"{KEY}","Plaintext":"aGVsbG8="}}'.encode()


def get_samples(meter: RequestMetrics, metric: Metric) -> dict[tuple[str, ...], float]:
    """Return the samples of a metric by their labels."""
    return {sample.labels: sample.value for sample in meter.collect_samples() if sample.metric == metric.name}


def test_each_request_is_counted_by_operation_and_outcome() -> None:
    """Whoever refuses it, and also if it names no operation."""
    meters = []

    async def script(front_end: FrontEnd) -> None:
        meter = vars(front_end.application)["_meter"]
        meters.append(meter)
        await front_end.call("Encrypt", ENCRYPT)
        await front_end.call("Encrypt", ENCRYPT)
        await front_end.call("Encrypt", b"no JSON")
        front_end.modules.answer = lambda item: make_failure(item, "ThrottlingException")
        await front_end.call("Encrypt", ENCRYPT)
        front_end.authentication.error = PeerUnavailable("gone")
        await front_end.call("Decrypt")
        await front_end.call("MakeCoffee")
        await front_end.call("", headers={"Content-Type": CONTENT_TYPE})
        await front_end.call("", method="GET", path="/healthz", headers={})

    run_with_front_end(script)
    (meter,) = meters
    assert get_samples(meter, metrics.FRONT_END_REQUESTS_METRIC) == {
        ("Encrypt", "success"): 2,
        ("Encrypt", "client_error"): 1,
        ("Encrypt", "throttled"): 1,
        ("Decrypt", "server_error"): 1,
        ("unknown", "client_error"): 2,
    }
    assert get_samples(meter, metrics.REQUEST_ERRORS_METRIC) == {
        ("SerializationException",): 1,
        ("ThrottlingException",): 1,
        ("DependencyTimeoutException",): 1,
        ("UnknownOperationException",): 2,
    }


def test_get_caller_identity_is_counted() -> None:
    """That is the one operation of another service."""
    meters = []

    async def script(front_end: FrontEnd) -> None:
        meters.append(vars(front_end.application)["_meter"])
        headers = {"Content-Type": "application/x-www-form-urlencoded"}
        body = b"Action=GetCallerIdentity&Version=2011-06-15"
        await front_end.call("", body, headers=headers)
        front_end.authentication.error = ServiceError("InvalidSignatureException")
        await front_end.call("", body, headers=headers)

    run_with_front_end(script)
    assert get_samples(meters[0], metrics.FRONT_END_REQUESTS_METRIC) == {
        ("GetCallerIdentity", "success"): 1,
        ("GetCallerIdentity", "client_error"): 1,
    }


@pytest.mark.parametrize(
    ("seconds", "bucket"),
    [(0.0, 0), (BUCKET_BOUNDS_SECONDS[0], 0), (0.002, 2), (BUCKET_BOUNDS_SECONDS[-1], 11), (60.0, 12)],
)
def test_a_duration_is_in_the_bucket_whose_bound_it_does_not_exceed(seconds: float, bucket: int) -> None:
    """The last bucket has no bound."""
    meter = RequestMetrics(lambda: seconds)
    meter.record_request("Encrypt", "", 0.0)
    (sample,) = [one for one in meter.collect_samples() if one.metric == metrics.REQUEST_DURATION_METRIC.name]
    counts = [0] * (len(BUCKET_BOUNDS_SECONDS) + 1)
    counts[bucket] = 1
    assert sample == Sample(metrics.REQUEST_DURATION_METRIC.name, ("Encrypt",), seconds, tuple(counts))


def test_errors_that_no_model_has_share_a_label() -> None:
    """A compromised peer could invent one for each request, and fill the memory of two processes."""
    meter = RequestMetrics()
    for number in range(3):
        meter.record_request("Encrypt", f"Invented{number}", meter.now())
    assert get_samples(meter, metrics.REQUEST_ERRORS_METRIC) == {("unknown",): 3}
