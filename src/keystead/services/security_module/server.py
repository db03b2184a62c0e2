"""The module's side of a connection (``spec/module-session.md``).

All frames and control messages enter the module here. This file decrypts frames, checks the sender's permission, and
dispatches. A rejected frame or a malformed message closes the connection. A rejected control message does not.
"""

from keystead.core.ports import Buffer, Channel, ChannelHandler
from keystead.core.protocols.module_session import messages
from keystead.core.protocols.module_session.connection import ModuleEnd
from keystead.core.protocols.module_session.messages import FRAME, GREETING_CALL, Call
from keystead.core.protocols.module_session.rewrapping import RESEAL, USAGE
from keystead.core.protocols.module_session.work import WORK, content_kind
from keystead.errors import DeviceUnavailable, FormatError, MayNotRewrap, NotPermitted, Refusal
from keystead.identifiers import OperatorId
from keystead.primitives.secret import wipe
from keystead.services.security_module import control
from keystead.services.security_module.module import SecurityModule


class ModuleHandler(ChannelHandler):
    """Serves one connection. Holds its frame keys until it closes."""

    def __init__(self, module: SecurityModule) -> None:
        """Serve connections of this module."""
        self._module = module
        self._connection = ModuleEnd(module.greeting())
        self._channel: Channel | None = None

    def opened(self, channel: Channel) -> None:
        """Send the greeting."""
        self._channel = channel
        channel.send(messages.encode_reply(GREETING_CALL, self._connection.greeting))

    def received(self, message: Buffer) -> None:
        """Respond to a control message or a frame. A failed disk write halts the module."""
        channel = self._channel
        if channel is None:
            return
        try:
            if messages.kind_of(message) == FRAME:
                channel.send(self._served(message))
            else:
                channel.send(self._answered(messages.decode_call(message)))
        except Refusal as refusal:
            self._note(refusal)
            self._module.event_log.rarely("message refused", kind=type(refusal).__name__, reason=str(refusal))
            channel.send(messages.encode_reply(GREETING_CALL, messages.refused(refusal)))
            channel.close()
        except OSError as error:
            self._module.event_log.event("disk failed", level="error", number=error.errno)
            channel.close()
            self._module.halt()
        finally:
            # No customer's key outlives the message, which limits what a later memory dump can reveal.
            self._module.vault.discard_prepared_keys()

    def closed(self) -> None:
        """Drop the connection's keys."""
        self._channel = None
        self._module.client_levels.pop(self._connection, None)
        self._connection.end()

    def _served(self, frame: Buffer) -> bytes:
        module = self._module
        now = module.clock.now()
        operator, content = self._connection.open(frame, module.operators, now)
        try:
            answer = self._work(content, operator, now)
        finally:
            wipe(content)
        try:
            return self._connection.seal(answer)
        finally:
            wipe(answer)

    def _work(self, content: bytearray, operator: OperatorId, now: int) -> bytearray:
        module = self._module
        module.require_service()
        kind = content_kind(content)
        if kind == WORK:
            # Stops any other operator with a session, such as the coordinator or a link, from submitting requests.
            if operator not in module.serving:
                raise NotPermitted("the operator lacks the permission to serve")
            return module.executor.work(content, operator, now)
        if kind not in {RESEAL, USAGE}:
            raise FormatError("content of an unknown kind")
        # Stops a front end (T3) from rewrapping an old record, which would let a shredded key survive a rotation (L8).
        if operator not in module.carrying:
            raise MayNotRewrap("the operator lacks the permission to carry")
        return module.rewrapping.work(content, module.executor.served) if kind == RESEAL else module.usages(content)

    def _note(self, refusal: Refusal) -> None:
        """Take the module out of service if it cannot use its domain keys."""
        if isinstance(refusal, DeviceUnavailable):
            self._module.device_failed(str(refusal))

    def _answered(self, call: Call) -> bytes:
        try:
            answer = control.answer(self._module, self._connection, call.request, self._module.clock.now())
        except Refusal as refusal:
            self._note(refusal)
            self._module.event_log.rarely(
                "call refused",
                call=type(call.request).__name__,
                kind=type(refusal).__name__,
                reason=str(refusal),
            )
            answer = messages.refused(refusal)
        return messages.encode_reply(call.number, answer)
