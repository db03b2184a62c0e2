"""The verdict on each file and directory of a target."""

import pytest

from keystead.core.backup.comparison import Directory, Reading, Records, Relation, Verdict, compare_with_target

RECORDS = Records(
    domain="abcdef0123",
    stream_id="own",
    own_streams={"own", "former"},
    joined_streams={"joined", "replaced"},
    predecessors={"replaced": 5, "former": 5},
)


@pytest.mark.parametrize(
    ("name", "fields", "relation", "verdict"),
    [
        ("own", {}, Relation.OWN, Verdict.UNRECORDED),
        ("former", {"last_segment": 5}, Relation.OWN, Verdict.UNRECORDED),
        ("former", {"last_segment": 6}, Relation.CONTINUED_PREDECESSOR, Verdict.OTHER_HISTORY),
        ("replaced", {"last_segment": 5}, Relation.ENDED_PREDECESSOR, Verdict.OTHER_HISTORY),
        ("replaced", {"last_segment": 6}, Relation.CONTINUED_PREDECESSOR, Verdict.OTHER_HISTORY),
        ("joined", {"predecessors": ("former",)}, Relation.JOINED_HOST, Verdict.OTHER_HISTORY),
        ("joined", {"predecessors": ("own",)}, Relation.SUCCESSOR, Verdict.OTHER_HISTORY),
        ("other", {"predecessors": ("former",)}, Relation.SUCCESSOR, Verdict.OTHER_HISTORY),
        ("other", {"domain_prefix": "abcdef01"}, Relation.UNRELATED, Verdict.OTHER_HISTORY),
        ("other", {"domain_prefix": "99999999"}, Relation.OTHER_DOMAIN, None),
        ("other", {"error": "denied"}, Relation.UNKNOWN, Verdict.UNKNOWN),
    ],
)
def test_a_file_without_a_record_is_judged_by_its_directory(name, fields, relation, verdict):
    comparison = compare_with_target({name: Directory(("file",), **fields)}, {}, RECORDS)
    assert (comparison.relations[name], comparison.files.get(f"{name}/file")) == (relation, verdict)


@pytest.mark.parametrize(
    ("reading", "listed", "verdict"),
    [
        (Reading.FOUND, ("file",), Verdict.AS_RECORDED),
        (Reading.CHANGED, ("file",), Verdict.MISSING),
        (Reading.ABSENT, (), Verdict.MISSING),
        (Reading.ABSENT, ("file",), Verdict.UNKNOWN),
        (Reading.ERROR, ("file",), Verdict.UNREADABLE),
        (Reading.ERROR, (), Verdict.UNKNOWN),
    ],
)
def test_a_recorded_file_is_missing_only_if_the_target_says_so(reading, listed, verdict):
    assert compare_with_target({"own": Directory(listed)}, {"own/file": reading}, RECORDS).files == {
        "own/file": verdict
    }


def test_the_earlier_stream_of_another_region_needs_no_header():
    region = Directory(("file",), domain_prefix="99999999", predecessors=("ended",))
    comparison = compare_with_target({"region": region, "ended": Directory(last_segment=3)}, {}, RECORDS)
    assert comparison.relations["ended"] is Relation.OTHER_DOMAIN
