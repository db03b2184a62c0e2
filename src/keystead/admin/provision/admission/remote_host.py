"""A host as the operator's computer sees it."""

import re
from typing import Any, Final

import msgspec

from keystead import __version__
from keystead.admin.provision.admission import steps
from keystead.admin.provision.admission.host_keys import HostKeys
from keystead.admin.provision.admission.ssh import Ssh
from keystead.admin.provision.setup.production_host import is_valid_host_or_operator_name
from keystead.core.protocols.coordination import RotationStatus, SignedRotationCommand
from keystead.errors import NotFoundError, OperatorError, UsageError
from keystead.host.config.production import LINK_PORT

_ADDRESS_PATTERN: Final = re.compile(r"([A-Za-z0-9._-]+|\[[0-9A-Fa-f:.]+\]):[0-9]{1,5}")
_EXAMPLE: Final = "write it like root@host-b.example, or root@192.0.2.2,name=host-b,address=host-b.example:7601"


class RemoteHost(msgspec.Struct, frozen=True):
    """An SSH destination, with the name and address that it gets if it is new."""

    ssh: Ssh
    destination: str
    name: str = ""
    address: str = ""

    @classmethod
    def parse(cls, ssh: Ssh, argument: str) -> RemoteHost:
        """Parse ``[USER@]HOST[,name=NAME][,address=HOST:PORT]``; raises UsageError."""
        destination, *settings = argument.split(",")
        host = destination.rpartition("@")[2]
        values = {"name": host.partition(".")[0].lower(), "address": f"{host}:{LINK_PORT}"}
        for setting in settings:
            key, _, value = setting.partition("=")
            if key not in values:
                raise UsageError(f"{setting!r} is not a setting of a host", _EXAMPLE)
            values[key] = value
        if values["name"].isdecimal() or not is_valid_host_or_operator_name(values["name"]):
            raise UsageError(f"{argument!r} gives the host no valid name", _EXAMPLE)
        if _ADDRESS_PATTERN.fullmatch(values["address"]) is None:
            raise UsageError(f"{argument!r} gives the host no valid address", _EXAMPLE)
        return cls(ssh, destination, values["name"], values["address"])

    def call(self, step: steps.Step, result: Any = None) -> Any:  # noqa: ANN401 - any type that msgspec decodes
        """Run a step on the host, and return its result, which must have this type; raises OperatorError."""
        try:
            output = self.ssh.run(
                self.destination,
                "host",
                "step",
                __version__,
                stdin=msgspec.json.encode(step),
                timeout_seconds=step.timeout_seconds,
            )
        except UsageError as error:
            if not isinstance(step, steps.Describe | steps.IdentifyDomain):  # which come first
                raise
            raise UsageError(error.problem, f"install Keystead {__version__} on that host") from None
        try:
            return msgspec.json.decode(output.rstrip().rpartition(b"\n")[2], type=result)
        except msgspec.DecodeError as error:
            raise OperatorError(
                f"{self.destination} did not answer like Keystead: {error}", "check --ssh and --remote-command"
            ) from None

    def rotate(self, order: SignedRotationCommand | None) -> RotationStatus:
        """Send a rotation command, if there is one, and return the status of the rotation."""
        status: RotationStatus = self.call(steps.ControlRotation(order), RotationStatus)
        return status

    def find_keys(self) -> HostKeys | None:
        """Return the host's public keys; None if it is not set up."""
        keys: HostKeys | None = self.call(steps.Describe(), HostKeys | None)
        return keys

    def fetch_keys(self) -> HostKeys:
        """Return the public keys of a host that must be set up."""
        keys = self.find_keys()
        if keys is None:
            raise NotFoundError(f"{self.destination} is not set up", "name a host of the installation with --via")
        return keys
