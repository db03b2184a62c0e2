"""Handles control messages: session setup, changes of the domain, and scheduled work on keys.

The sender is not authenticated. Each message carries signatures or sealed data that the module verifies itself.
"""

from collections.abc import Callable, Mapping
from typing import Any, Final

from msgspec.structs import replace

from keystead.core.format_level import NEWEST, level_in_nonce
from keystead.core.protocols.module_session import handshake, messages
from keystead.core.protocols.module_session.connection import ModuleEnd
from keystead.core.protocols.module_session.messages import Answer, Request
from keystead.identifiers import OperatorId
from keystead.primitives.labels import Label
from keystead.services.security_module import damaged_keys, key_maintenance
from keystead.services.security_module.module import SecurityModule

_OF_RECORDS: Final = (
    messages.SignReceipt,
    messages.AttestDue,
    messages.EndDue,
    messages.RotateDue,
    messages.FindPendingReplication,
    messages.WriteReplication,
    messages.ApplyReplication,
    messages.ReportBoundKeys,
    messages.FindDamage,
    messages.DiscardDamage,
)
"""Messages about key records. A module that is out of service cannot open records, and would report nothing as due."""


def answer(module: SecurityModule, connection: ModuleEnd, request: Request, now: int) -> Answer:
    """Handle a control message and return the response. If this raises a Refusal, nothing has changed."""
    match request:
        case messages.Negotiate(hello):
            return _negotiate(module, connection, hello, now)
        case messages.Attach(_, token, _):
            if not module.membership.blank:
                module.require_service()
            session = module.sessions.open(token, now)
            if session.owner.operator in module.serving:
                # Without an audit trail the module can serve no request, so the front end should pick another one.
                module.trail.require_disk()
            attached = connection.attach(request, session.owner, session.key.view, now)
            module.client_levels[connection] = session.owner.operator, level_in_nonce(request.client_nonce)
            return attached
        case _:
            if isinstance(request, _OF_RECORDS):
                module.require_service()
            return _ANSWERS[type(request)](module, request, now)


def _negotiate(module: SecurityModule, connection: ModuleEnd, hello: bytes, now: int) -> messages.Negotiated:
    # Only an operator that the domain lists gets a session, and only with a hello signed for this connection (M8).
    admitted = handshake.admit(hello, connection.greeting, module.operators, now)
    grant = module.sessions.grant(admitted, now)
    with grant.session_key:
        accepted = handshake.accept(admitted, grant, module.identity.id, module.identity.signing)
    module.event_log.event("session granted", operator=admitted.operator.hex(), expires=grant.expires)
    return messages.Negotiated(accepted)


def _identify(module: SecurityModule, _request: messages.Identify, _now: int) -> Answer:
    identity = module.identity
    public, sealing = identity.signing.public, identity.published(identity.sealing)
    return messages.PublicIdentity(public.ed25519, public.mldsa65, sealing, identity.slot, identity.fingerprint)


def _sign_genesis(module: SecurityModule, request: messages.SignGenesis, _now: int) -> Answer:
    return messages.Signed(module.membership.sign_genesis(request.genesis))


def _adopt_genesis(module: SecurityModule, request: messages.AdoptGenesis, _now: int) -> Answer:
    module.membership.adopt(request.genesis)
    return _ingested(module)


def _propose(module: SecurityModule, request: messages.Propose, now: int) -> Answer:
    return messages.Proposed(module.membership.propose(request.approved, now))


def _promise_successor(module: SecurityModule, request: messages.PromiseSuccessor, now: int) -> Answer:
    return messages.Promised(module.membership.promise(request.token, request.abandonment_proof, now))


def _ingest(module: SecurityModule, request: messages.Ingest, now: int) -> Answer:
    module.membership.ingest(request.token, request.promises, request.statement, now)
    return _ingested(module)


def _release_successor(module: SecurityModule, request: messages.ReleaseSuccessor, now: int) -> Answer:
    return messages.Released(module.membership.release(request.approved, now))


def _make_offer(module: SecurityModule, request: messages.MakeOffer, _now: int) -> Answer:
    return messages.Offered(module.membership.offer(request.dropping))


def _attest_destruction(module: SecurityModule, _request: messages.AttestDestruction, _now: int) -> Answer:
    return messages.Attested(module.membership.attest_destruction())


def _sign_receipt(module: SecurityModule, request: messages.SignReceipt, _now: int) -> Answer:
    return key_maintenance.sign_receipt(module, request)


def _attest_due(module: SecurityModule, request: messages.AttestDue, now: int) -> Answer:
    return messages.DueAttested(tuple(key_maintenance.attest_due(module, head, now) for head in request.heads))


def _end_due(module: SecurityModule, request: messages.EndDue, now: int) -> Answer:
    return messages.DueEnded(key_maintenance.end_due(module, request, now))


def _rotate_due(module: SecurityModule, request: messages.RotateDue, now: int) -> Answer:
    return messages.DueRotated(key_maintenance.rotate_due(module, request.heads, now))


def _read_alarm(module: SecurityModule, _request: messages.ReadAlarm, _now: int) -> Answer:
    executor = module.executor
    return messages.Alarm(module.identity.id, module.incarnation, executor.altered, executor.alarm)


def _read_forwarded(module: SecurityModule, request: messages.ReadForwardedChanges, _now: int) -> Answer:
    found = messages.ForwardedChanges(*module.executor.forwarded.since(request.after))
    if not found.changes:
        return found
    # The coordinator stores these changes, so the signature stops a link (T13) from forging them.
    signed = messages.signed_changes(module.incarnation, request.after, found)
    return replace(found, signature=module.identity.signing.sign_ed25519(Label.FORWARDED_CHANGES, signed))


def _read_disk_space(module: SecurityModule, _request: messages.ReadDiskSpace, _now: int) -> Answer:
    usage = module.trail.usage()
    return messages.DiskSpace(module.identity.id, usage.size, usage.free, usage.disk)


def _read_promised(module: SecurityModule, _request: messages.ReadPromised, _now: int) -> Answer:
    return messages.Proposed(module.membership.promised_token)


def _export_random_key(module: SecurityModule, request: messages.ExportRandomKey, _now: int) -> Answer:
    return messages.ExportedRandomKey(module.membership.export_random_key(request.statement))


def _import_random_key(module: SecurityModule, request: messages.ImportRandomKey, _now: int) -> Answer:
    module.membership.import_random_key(request.sealed)
    return _ingested(module)


def _find_pending_replication(module: SecurityModule, request: messages.FindPendingReplication, _now: int) -> Answer:
    return messages.PendingReplicationFound(key_maintenance.pending_replication(module, request.heads))


def _write_replication(module: SecurityModule, request: messages.WriteReplication, now: int) -> Answer:
    return key_maintenance.write_replication(module, request, now)


def _apply_replication(module: SecurityModule, request: messages.ApplyReplication, _now: int) -> Answer:
    return key_maintenance.apply_replication(module, request)


def _report_bound_keys(module: SecurityModule, request: messages.ReportBoundKeys, now: int) -> Answer:
    return messages.BoundKeysReport(key_maintenance.report_bound_keys(module, request.keys, now))


def _find_damage(module: SecurityModule, request: messages.FindDamage, _now: int) -> Answer:
    return damaged_keys.find_damage(module, request)


def _level_used(module: SecurityModule, request: messages.UseFormatLevel, _now: int) -> Answer:
    module.vault.permitted_level.use(request.level)
    clients: dict[OperatorId, int] = {}
    for operator, level in module.client_levels.values():
        clients[operator] = min(level, clients.get(operator, level))
    return messages.ReadableLevel(NEWEST, clients)


def _ingested(module: SecurityModule) -> messages.Ingested:
    current = module.membership.current
    return messages.Ingested(current.state.version, current.hash, module.membership.statement())


_ANSWERS: Final[Mapping[type[Request], Callable[[SecurityModule, Any, int], Answer]]] = {
    messages.Identify: _identify,
    messages.SignGenesis: _sign_genesis,
    messages.AdoptGenesis: _adopt_genesis,
    messages.Propose: _propose,
    messages.PromiseSuccessor: _promise_successor,
    messages.Ingest: _ingest,
    messages.ReleaseSuccessor: _release_successor,
    messages.MakeOffer: _make_offer,
    messages.AttestDestruction: _attest_destruction,
    messages.SignReceipt: _sign_receipt,
    messages.AttestDue: _attest_due,
    messages.EndDue: _end_due,
    messages.RotateDue: _rotate_due,
    messages.ReadAlarm: _read_alarm,
    messages.ReadForwardedChanges: _read_forwarded,
    messages.ReadPromised: _read_promised,
    messages.ReadDiskSpace: _read_disk_space,
    messages.ExportRandomKey: _export_random_key,
    messages.ImportRandomKey: _import_random_key,
    messages.FindPendingReplication: _find_pending_replication,
    messages.WriteReplication: _write_replication,
    messages.ApplyReplication: _apply_replication,
    messages.ReportBoundKeys: _report_bound_keys,
    messages.FindDamage: _find_damage,
    messages.DiscardDamage: damaged_keys.discard_damage,
    messages.UseFormatLevel: _level_used,
}
"""Handlers of the messages that do not depend on the connection."""
