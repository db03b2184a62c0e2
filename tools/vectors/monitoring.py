"""Generates the vectors of ``spec/monitoring.md``."""

import msgspec

from keystead.core import metrics
from keystead.core.common_metrics import Sample
from keystead.core.metrics import DurationHistogram
from keystead.core.protocols.monitoring import REPORT_CODEC, MonitoringReport

Vector = dict[str, str]


def generate() -> list[Vector]:
    """Return a vector for each kind of sample and each invalid case."""
    durations = DurationHistogram()
    durations.add(0.0625)
    samples = (
        metrics.FRONT_END_REQUESTS_METRIC.sample(3, "Encrypt", "success"),
        Sample(metrics.QUEUE_WAIT_METRIC.name, ("modules", "eu-west-1"), 0.5, (7,)),
        *durations.collect_samples(metrics.REQUEST_DURATION_METRIC, "Encrypt"),
    )
    full = REPORT_CODEC.encode(MonitoringReport("", samples))
    return [
        _make_vector("ok: ready", "ok", REPORT_CODEC.encode(MonitoringReport("", ()))),
        _make_vector(
            "ok: a problem", "ok", REPORT_CODEC.encode(MonitoringReport("the module waits for its root secret", ()))
        ),
        _make_vector("ok: counter, summary and histogram", "ok", full),
        _make_vector("ok: a metric that the reader does not know", "ok", _encode_report(["keystead_new", [], 1.0, []])),
        _make_vector("empty", "FormatError", b""),
        _make_vector("truncated by one byte", "FormatError", full[:-1]),
        _make_vector("trailing byte", "FormatError", full + b"\x00"),
        _make_vector("another version", "FormatError", msgspec.msgpack.encode([2, "", []])),
        _make_vector("a value that is no float", "FormatError", _encode_report(["keystead_ready", [], 1, []])),
        _make_vector("a label that is no text", "FormatError", _encode_report(["keystead_ready", [1], 1.0, []])),
        _make_vector("extra element", "FormatError", _encode_report(["keystead_ready", [], 1.0, [], 0])),
    ]


def _encode_report(sample: list[object]) -> bytes:
    return msgspec.msgpack.encode([1, "", [sample]])


def _make_vector(name: str, outcome: str, message: bytes) -> Vector:
    return {"name": name, "to": "monitor", "message": message.hex(), "outcome": outcome}
