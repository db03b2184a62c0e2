"""The module's side of a connection (``spec/module-session.md``).

All frames and control messages enter the module here. This file decrypts frames, checks the sender's permission, and
dispatches. A rejected frame or a malformed message closes the connection. A rejected control message does not.
"""

from keystead.core.ports import Buffer, Channel, ChannelHandler
from keystead.core.protocols.module_session import messages
from keystead.core.protocols.module_session.connection import ModuleSideConnection
from keystead.core.protocols.module_session.messages import FRAME_MESSAGE_TYPE, UNSOLICITED_CALL_NUMBER, RequestEnvelope
from keystead.core.protocols.module_session.rewrapping import DOMAIN_KEY_USAGE_FRAME_TYPE, REWRAP_FRAME_TYPE
from keystead.core.protocols.module_session.work import KMS_REQUEST_FRAME_TYPE, get_content_kind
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
        self._connection = ModuleSideConnection(module.build_first_handshake_message())
        self._channel: Channel | None = None

    def on_channel_open(self, channel: Channel) -> None:
        """Send the module's first message, which identifies it to the client."""
        self._channel = channel
        channel.send(messages.encode_reply(UNSOLICITED_CALL_NUMBER, self._connection.greeting))

    def on_channel_message(self, message: Buffer) -> None:
        """Respond to a control message or an encrypted batch of requests. A failed disk write halts the module."""
        channel = self._channel
        if channel is None:
            return
        try:
            if messages.get_message_kind(message) == FRAME_MESSAGE_TYPE:
                channel.send(self._handle_frame(message))
            else:
                channel.send(self._handle_control_message(messages.decode_call(message)))
        except Refusal as refusal:
            self._check_device_failure(refusal)
            self._module.event_log.log_throttled("message refused", kind=type(refusal).__name__, reason=str(refusal))
            channel.send(messages.encode_reply(UNSOLICITED_CALL_NUMBER, messages.build_error_response(refusal)))
            channel.close()
        except OSError as error:
            self._module.event_log.log("disk failed", level="error", number=error.errno)
            channel.close()
            self._module.halt()
        finally:
            # No customer's key outlives the message, which limits what a later memory dump can reveal.
            self._module.vault.discard_cached_plaintext_keys()

    def on_channel_close(self) -> None:
        """Drop the connection's keys."""
        self._channel = None
        self._module.client_levels.pop(self._connection, None)
        self._connection.close()

    def _handle_frame(self, frame: Buffer) -> bytes:
        module = self._module
        now = module.clock.now()
        operator, content = self._connection.open_request(frame, module.operators, now)
        try:
            response = self._dispatch_frame(content, operator, now)
        finally:
            wipe(content)
        try:
            return self._connection.seal_response(response)
        finally:
            wipe(response)

    def _dispatch_frame(self, content: bytearray, operator: OperatorId, now: int) -> bytearray:
        module = self._module
        module.require_ready_to_serve()
        kind = get_content_kind(content)
        if kind == KMS_REQUEST_FRAME_TYPE:
            # Stops any other operator with a session, such as the coordinator or the link service, from submitting
            # requests.
            if operator not in module.serve_operators:
                raise NotPermitted("the sender lacks the 'serve' permission, which is required to submit KMS requests")
            return module.executor.execute_frame(content, operator, now)
        if kind not in {REWRAP_FRAME_TYPE, DOMAIN_KEY_USAGE_FRAME_TYPE}:
            raise FormatError("the frame contains an unknown kind of content")
        # Stops a front end (T3) from rewrapping an old record, which would let a shredded key survive a rotation (L8).
        if operator not in module.carry_operators:
            raise MayNotRewrap("the operator lacks the permission to carry")
        return (
            module.rewrapping.rewrap_records(content, module.executor.request_count)
            if kind == REWRAP_FRAME_TYPE
            else module.report_domain_key_usage(content)
        )

    def _check_device_failure(self, refusal: Refusal) -> None:
        """Take the module out of service if it cannot use its domain keys."""
        if isinstance(refusal, DeviceUnavailable):
            self._module.report_device_failure(str(refusal))

    def _handle_control_message(self, call: RequestEnvelope) -> bytes:
        try:
            response = control.handle_message(self._module, self._connection, call.request, self._module.clock.now())
        except Refusal as refusal:
            self._check_device_failure(refusal)
            self._module.event_log.log_throttled(
                "call refused",
                call=type(call.request).__name__,
                kind=type(refusal).__name__,
                reason=str(refusal),
            )
            response = messages.build_error_response(refusal)
        return messages.encode_reply(call.number, response)
