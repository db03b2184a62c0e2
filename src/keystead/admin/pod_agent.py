"""``keystead pod-agent``: answers an operator's command on the standard streams of ``kubectl exec``.

It can do nothing that ``kubectl exec`` does not already allow. It shares its service's memory limit, so it loads only
the code that a request needs.
"""

# ruff: noqa: PLC0415

import os
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Any

from msgspec import convert

from keystead.admin.cluster import pod_facts
from keystead.admin.cluster.pipe import Pipe, PipeClosedError
from keystead.errors import OperatorError
from keystead.host.config.pods import COMMAND_DATA_DIRECTORY
from keystead.host.config.production import STATE_DIRECTORY
from keystead.host.terminal import ExitStatus, print_message


def serve(run_cli: Callable[[list[str]], int]) -> int:
    """Answer requests until the input ends."""
    os.umask(0o077)
    pipe = Pipe(os.fdopen(os.dup(0), "rb"), os.fdopen(os.dup(1), "wb"))
    data = Path(os.environ.get("KEYSTEAD_DATA", STATE_DIRECTORY))
    try:
        with suppress(PipeClosedError):
            while True:
                _answer(pipe, data, pipe.receive(dict[str, Any]), run_cli)
    except OperatorError as error:
        print_message(error.problem, error.next_step)
        return ExitStatus.FAILED
    return ExitStatus.DONE


def _answer(pipe: Pipe, data: Path, request: dict[str, Any], run_cli: Callable[[list[str]], int]) -> None:
    match request["type"]:
        case "FactsRequest":
            pipe.send(pod_facts.collect_pod_facts(request["role"]))
        case "PostRequest":
            pipe.send(pod_facts.post_to_front_end(request["headers"], request["body"]))
        case "StatusRequest":
            from keystead.admin.status.cluster_status import StatusRequest, complete_status

            pipe.send(complete_status(data, convert(request, StatusRequest)))
        case "MirrorRequest":
            from keystead.admin.cluster.mirror import serve_mirror

            serve_mirror(pipe, data)
        case "DirectoryRequest":
            from keystead.admin.cluster.pod_directory import DirectoryRequest, serve_calls

            serve_calls(pipe, data, convert(request, DirectoryRequest))
        case "CommandRequest":
            from keystead.admin.cluster.pod_command import run_command
            from keystead.admin.cluster.remote_command import CommandRequest

            pipe.send(run_command(pipe, data, convert(request, CommandRequest), run_cli))
        case "ModuleKeysRequest":
            from keystead.admin.provision.pod_admission.pod_keys import read_own_module_keys

            pipe.send(read_own_module_keys(request["module"]))
        case _:
            _answer_about_backups(pipe, data, request)


def _answer_about_backups(pipe: Pipe, data: Path, request: dict[str, Any]) -> None:  # noqa: C901 - one case each
    from keystead.admin.backup.pods import drill, keys, recipients
    from keystead.admin.backup.restore.drill import record_drill
    from keystead.admin.backup.settings import key_evidence
    from keystead.output.printing import print_result

    match request["type"]:
        case "PinRequest":
            volume = pod_facts.locate_in_pod("/" / keys.VOLUME_DIRECTORY)
            if pin := convert(request, recipients.PinRequest).pin:
                keys.write_pin(volume, pin)
            pipe.send([keys.read_pin(volume)])
        case "WaitRequest":
            pipe.send(recipients.wait_for_writer(data, convert(request, recipients.WaitRequest)))
        case "CurrentBackupRequest":
            pipe.send([recipients.read_current_backup(pod_facts.locate_in_pod(COMMAND_DATA_DIRECTORY))])
        case "ReplacedKeysRequest":
            pipe.send(key_evidence.list_predecessors_of(data, request["current"]))
        case "KeyChangeRecord":
            key_evidence.record_dates(data, request["dates"])
            key_evidence.record_change(data, removed=request["removed"], trusted=request["trusted"])
            pipe.send(message=True)
        case "DrillRequest":
            command_data = pod_facts.locate_in_pod(COMMAND_DATA_DIRECTORY)
            drill.send_expectation(pipe, data, command_data, convert(request, drill.DrillRequest))
        case "DrillRecord":
            print_result(record_drill(data, request["fingerprint"], convert(request, drill.DrillRecord).drill))
            pipe.send(message=True)
        case unknown:
            raise OperatorError(f"this pod does not know {unknown}", "use the pod's version of Keystead")
