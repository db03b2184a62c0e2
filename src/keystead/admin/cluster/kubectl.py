"""Calls ``kubectl`` for the namespace that ``keystead --namespace`` names."""

import shlex
import shutil
import subprocess
from base64 import b64decode
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from contextvars import ContextVar
from tempfile import TemporaryFile
from typing import IO, Any, Final, cast

import msgspec

from keystead.admin.cluster.pipe import AGENT_COMMAND, Pipe, PipeClosedError
from keystead.errors import NotFoundError, UnreachableError

_ROLE_LABEL: Final = "keystead/role"
_TIMEOUT_SECONDS: Final = 120
_MAX_ERROR_CHARACTERS: Final = 600


class Pod(msgspec.Struct, frozen=True):
    """A pod of the installation."""

    name: str
    role: str
    """The name of its service, and of that service's container."""
    is_ready: bool
    containers: tuple[str, ...]
    """The containers that are running."""
    node: str = ""
    is_node_silent: bool = False
    """Whether Kubernetes has marked the pod as not ready although its containers were, as after the loss of a node."""


class Cluster(msgspec.Struct, frozen=True):
    """One namespace. Methods raise OperatorError."""

    namespace: str
    context: str = ""

    @property
    def options(self) -> tuple[str, ...]:
        """The options that select the namespace, for both ``kubectl`` and ``keystead``."""
        context = ("--context", self.context) if self.context else ()
        return ("--namespace", self.namespace, *context)

    def format_command(self, *words: str) -> str:
        """Return a ``kubectl`` command to advise."""
        return shlex.join(("kubectl", *self.options, *words))

    def run(self, *words: str, content: bytes = b"", other_status: int = 0) -> bytes:
        """Run ``kubectl`` with ``content`` as its input, and return its output. ``other_status`` is no failure."""
        try:
            result = subprocess.run(  # noqa: S603 - no shell
                self._build_command(*words), input=content, capture_output=True, check=False, timeout=_TIMEOUT_SECONDS
            )
        except subprocess.TimeoutExpired:
            raise self._build_error(f"kubectl {words[0]}", b"it did not finish in time") from None
        if result.returncode not in {0, other_status}:
            raise self._build_error(f"kubectl {words[0]}", result.stderr)
        return result.stdout

    @contextmanager
    def connect(self, pod: str, container: str) -> Iterator[Pipe]:
        """Start the agent in a container, and yield the connection to it."""
        command = self._build_command("exec", "--stdin", pod, "--container", container, "--", "keystead", AGENT_COMMAND)
        with TemporaryFile() as errors:
            process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=errors)  # noqa: S603
            source, sink = cast("IO[bytes]", process.stdout), cast("IO[bytes]", process.stdin)

            def abort() -> None:
                errors.write(b"it did not answer in time")
                process.kill()

            pipe = Pipe(source, sink, abort)
            try:
                yield pipe
            except PipeClosedError:
                if not pipe.has_failed:  # it was the connection to another pod
                    raise
                errors.seek(0)
                raise self._build_error(f"the command in {pod}", errors.read() or b"it gave no valid answer") from None
            finally:
                process.kill()
                process.wait()
                source.close()
                with suppress(OSError):
                    sink.close()

    def list_pods(self) -> list[Pod]:
        """Return the pods of the services, apart from those that are being deleted."""
        return self.list_current_and_terminating_pods()[0]

    def list_current_and_terminating_pods(self) -> tuple[list[Pod], list[Pod]]:
        """Return the pods of the services. A StatefulSet replaces a terminating pod only once that has ended."""
        selector = f"{_ROLE_LABEL},{_ROLE_LABEL}!=backup"  # an earlier chart's nightly job leaves its pods behind
        items = msgspec.json.decode(self.run("get", "pods", "--selector", selector, "--output", "json"))["items"]
        if not items:
            raise NotFoundError(
                f"there are no Keystead pods in the namespace {self.namespace}", "check --namespace and --context"
            )
        current = [_parse_pod(item) for item in items if _is_current(item)]
        return current, [_parse_pod(item) for item in items if "deletionTimestamp" in item["metadata"]]

    def find_pod(self, role: str) -> Pod:
        """Return a pod in which this service runs, if possible a ready one."""
        running = [pod for pod in self.list_pods() if pod.role == role and role in pod.containers]
        if not running:
            raise UnreachableError(f"no {role} pod is running", f"see {self.format_command('get', 'pods')}")
        return max(running, key=lambda pod: pod.is_ready)

    def list_workloads(self) -> list[dict[str, Any]]:
        """Return the StatefulSets and Deployments."""
        output = self.run("get", "statefulsets,deployments", "--output", "json")
        return cast("list[dict[str, Any]]", msgspec.json.decode(output)["items"])

    def count_replicas(self) -> dict[str, int]:
        """Return how many pods each StatefulSet and Deployment should have."""
        return {item["metadata"]["name"]: item["spec"]["replicas"] for item in self.list_workloads()}

    def fetch_object(self, kind: str, name: str) -> dict[str, Any] | None:
        """Return an object; None if it does not exist."""
        output = self.run("get", kind, name, "--ignore-not-found", "--output", "json")
        return msgspec.json.decode(output, type=dict[str, Any]) if output.strip() else None

    def read_object(self, kind: str, name: str) -> dict[str, bytes] | None:
        """Return the files of a ``secret`` or ``configmap``; None if it does not exist."""
        found = self.fetch_object(kind, name)
        if found is None:
            return None
        if kind == "secret":
            return {file: b64decode(text) for file, text in found.get("data", {}).items()}
        return {file: text.encode() for file, text in found.get("data", {}).items()}

    def apply(self, objects: Sequence[Mapping[str, Any]], *options: str) -> None:
        """Create or replace objects, also those that another program has made."""
        content = msgspec.json.encode({"apiVersion": "v1", "kind": "List", "items": objects})
        self.run("apply", "--server-side", "--force-conflicts", *options, "--filename", "-", content=content)

    def _build_command(self, *words: str) -> list[str]:
        program = shutil.which("kubectl")
        if program is None:
            raise NotFoundError("--namespace needs the program kubectl", "install it, and add it to your PATH")
        return [program, *self.options, *words]

    def _build_error(self, what: str, output: bytes) -> UnreachableError:
        reason = " ".join(output.decode(errors="replace").split())[-_MAX_ERROR_CHARACTERS:]
        advice = f"check {self.format_command('get', 'pods')}, and that the pods have this version of Keystead"
        if "forbidden" in reason:
            advice = "ask for the rights in docs/how-to/kubernetes-operations.md#grant-the-rights"
        return UnreachableError(f"{what} failed: {reason}", advice)


SELECTED_CLUSTER: Final[ContextVar[Cluster | None]] = ContextVar("cluster", default=None)


def get_selected_cluster() -> Cluster | None:
    """Return the namespace of the running command; None without ``--namespace``."""
    return SELECTED_CLUSTER.get()


def _is_current(item: Mapping[str, Any]) -> bool:
    # An evicted pod stays in the list beside its replacement.
    return "deletionTimestamp" not in item["metadata"] and item["status"].get("phase") not in {"Failed", "Succeeded"}


def _parse_pod(item: Mapping[str, Any]) -> Pod:
    metadata, status = item["metadata"], item["status"]
    conditions = {condition["type"]: condition["status"] for condition in status.get("conditions", ())}
    containers = [*status.get("initContainerStatuses", ()), *status.get("containerStatuses", ())]
    running = tuple(container["name"] for container in containers if "running" in container.get("state", ()))
    is_ready = conditions.get("Ready") == "True"
    is_node_silent = not is_ready and conditions.get("ContainersReady") == "True"
    node = item.get("spec", {}).get("nodeName", "")
    return Pod(metadata["name"], metadata["labels"][_ROLE_LABEL], is_ready, running, node, is_node_silent)
