"""A restore or a drill that may not fit says so first, names the way that works, and goes on."""

import io
import shlex

import pytest

from keystead.admin.backup.common import memory_check
from keystead.admin.backup.common.memory_check import DRILL, DRILL_IN_POD, RESTORE, describe_shortage
from keystead.admin.backup.pods import drill as pod_drill
from keystead.admin.backup.restore import drill
from keystead.admin.cluster.pipe import Pipe
from keystead.output.printing import TerminalDialog
from tests.backup_files import write_unencrypted_file
from tests.simulators import backup_host

site, host = backup_host.site, backup_host.host
GIB = 2**30


@pytest.mark.parametrize(
    ("job", "keys", "free_gib", "problem"),
    [
        (RESTORE, 100_000, 0.5, ""),
        (DRILL, 100_000, 0.25, "509 MiB of memory for 100,000 keys, but only 256 MiB"),
        (RESTORE, 1_000_000, 2, "only 2,048 MiB"),
        (DRILL_IN_POD, 100_000, 1, ""),
        (DRILL_IN_POD, 1_000_000, 1, "only 1,024 MiB"),
        (DRILL_IN_POD, 1_700_000, 64, "may fail with more than"),
    ],
)
def test_the_estimate_follows_the_keys(job, keys, free_gib, problem):
    described = describe_shortage(job, keys, int(free_gib * GIB))
    assert problem in described
    assert bool(described) == bool(problem)


@pytest.fixture
def little_memory(monkeypatch):
    monkeypatch.setattr(memory_check, "read_free_bytes", lambda: 0)


@pytest.mark.slow
def test_a_job_that_fits_gets_no_warning(site, host):
    site.drill("--data", host.data)
    assert "memory" not in site.messages.replace(str(site.folder), "")


@pytest.mark.slow
@pytest.mark.usefixtures("little_memory")
def test_each_kind_of_restore_warns_once_and_goes_on(site, host):
    write_unencrypted_file(host.data, site.folder / "plain.backup", root_slots=True)
    for restore in (
        lambda: site.restore("--data", site.folder / "first"),
        lambda: site.restore("--against", host.data),
        lambda: site.run_command("restore", "plain.backup", "--data", site.folder / "second"),
    ):
        restore()
        assert site.messages.count("the restore may need") == 1


@pytest.mark.slow
@pytest.mark.usefixtures("little_memory")
def test_a_drill_on_a_host_warns_first_and_its_advice_works(site, host):
    site.drill("--data", host.data)
    warning, advice, *others = site.messages.splitlines()
    assert "the drill may need" in warning
    assert "may need" not in str(others)
    names = {"TARGET": site.target, "FILE": "recovery.key"}
    words = [names.get(word, word) for word in shlex.split(advice.partition(": keystead ")[2])]
    assert site.run_command(*words)["proof"] == "proved"


@pytest.mark.slow
@pytest.mark.usefixtures("little_memory")
def test_the_warning_of_a_pod_reaches_the_operator(host, monkeypatch, capsys):
    monkeypatch.setattr(drill, "wait_for_upload", lambda *_: None)
    answers = io.BytesIO()
    request = pod_drill.DrillRequest("", takes_warnings=True)
    pod_drill.send_expectation(Pipe(io.BytesIO(), answers), host.data, host.data, request)
    capsys.readouterr()
    pipe = Pipe(io.BytesIO(answers.getvalue()), io.BytesIO())
    expected = pod_drill._ask_for_expectation(pipe, "", TerminalDialog())  # noqa: SLF001
    assert expected.knowledge.inventories[0].key_ids == [host.first_key]
    assert "without --namespace" in capsys.readouterr().err
