"""Handles control messages: session setup, changes of the domain, and scheduled work on keys.

The sender is not authenticated. Each message carries signatures or sealed data that the module verifies itself.
"""

from collections.abc import Callable, Mapping
from contextlib import suppress
from typing import Any, Final

from msgspec.structs import replace

from keystead.core.format_level import MAX_SUPPORTED_FORMAT_LEVEL, parse_advertised_format_level
from keystead.core.keys.record import KeyRecord
from keystead.core.keys.scheduled_deletion import find_start_of_waiting_period
from keystead.core.protocols.module_session import handshake, messages
from keystead.core.protocols.module_session.connection import ModuleSideConnection
from keystead.core.protocols.module_session.messages import Request, Response
from keystead.errors import NotWrittenDown
from keystead.identifiers import OperatorId
from keystead.primitives.labels import DomainSeparationLabel
from keystead.services.security_module import damaged_keys, key_maintenance, undeletion
from keystead.services.security_module.module import SecurityModule

_KEY_RECORD_MESSAGES: Final = (
    messages.SignReceipt,
    messages.SignErasureSummary,
    messages.AttestDue,
    messages.EndDue,
    messages.RotateDue,
    messages.FindPendingReplication,
    messages.WriteReplication,
    messages.ApplyReplication,
    messages.ReportBoundKeys,
    messages.FindDamage,
    messages.DiscardDamage,
    messages.InspectDeletion,
    messages.InspectErasure,
    messages.UndeleteKey,
    messages.FindDestruction,
)
"""Messages about key records. A module that is out of service cannot open records, and would report nothing as due."""


def handle_message(module: SecurityModule, connection: ModuleSideConnection, request: Request, now: int) -> Response:
    """Handle a control message and return the response. If this raises a Refusal, nothing has changed."""
    match request:
        case messages.Negotiate(hello):
            return _negotiate_session(module, connection, hello, now)
        case messages.Attach(_, token, _):
            if not module.membership.has_no_domain:
                module.require_ready_to_serve()
            session = module.sessions.open(token, now)
            if session.owner.operator in module.serve_operators:
                # Without an audit trail the module can serve no request, so the front end should pick another one.
                module.trail.require_writable_disk()
            attached = connection.attach_session(request, session.owner, session.key.view, now)
            module.client_levels[connection] = (
                session.owner.operator,
                parse_advertised_format_level(request.client_nonce),
            )
            return attached
        case _:
            if isinstance(request, _KEY_RECORD_MESSAGES):
                module.require_ready_to_serve()
            return _HANDLERS[type(request)](module, request, now)


def _negotiate_session(
    module: SecurityModule, connection: ModuleSideConnection, hello: bytes, now: int
) -> messages.SessionResponse:
    # Only an operator that the domain lists gets a session, and only if it signed its handshake message for this
    # connection (M8).
    admitted = handshake.verify_hello(hello, connection.greeting, module.operators, now)
    grant = module.sessions.create_session(admitted, now)
    with grant.session_key:
        accepted = handshake.create_accept_message(admitted, grant, module.identity.id, module.identity.signing)
    module.event_log.log("session granted", operator=admitted.operator.hex(), expires=grant.expires)
    return messages.SessionResponse(accepted)


def _get_public_identity(module: SecurityModule, _request: messages.Identify, _now: int) -> Response:
    identity = module.identity
    public, sealing = identity.signing.public_key, identity.encode_public_sealing_key(identity.sealing)
    return messages.ModulePublicKeysResponse(
        public.ed25519, public.mldsa65, sealing, identity.slot, identity.fingerprint
    )


def _sign_initial_domain_state(module: SecurityModule, request: messages.SignGenesis, _now: int) -> Response:
    return messages.GenesisSignatureResponse(module.membership.sign_genesis_document(request.genesis))


def _install_initial_domain_state(module: SecurityModule, request: messages.AdoptGenesis, _now: int) -> Response:
    module.membership.install_genesis_document(request.genesis)
    return _report_installed_domain_token(module)


def _build_next_domain_token(module: SecurityModule, request: messages.Propose, now: int) -> Response:
    return messages.DomainTokenResponse(module.membership.build_next_token(request.approved, now))


def _promise_to_install_domain_token(module: SecurityModule, request: messages.PromiseSuccessor, now: int) -> Response:
    return messages.PromiseToInstallResponse(
        module.membership.promise_to_install_domain_token(request.token, request.abandonment_proof, now)
    )


def _install_domain_token(module: SecurityModule, request: messages.Ingest, now: int) -> Response:
    module.membership.install_token(request.token, request.promises, request.statement, now)
    return _report_installed_domain_token(module)


def _skip_to_checkpoint(module: SecurityModule, request: messages.SkipToCheckpoint, now: int) -> Response:
    module.membership.install_token(request.token, request.promises, b"", now, request.base)
    return _report_installed_domain_token(module)


def _consent_to_abandon_domain_token(module: SecurityModule, request: messages.ReleaseSuccessor, now: int) -> Response:
    return messages.ConsentToAbandonResponse(module.membership.consent_to_abandon_domain_token(request.approved, now))


def _propose_new_sealing_key(module: SecurityModule, request: messages.MakeOffer, _now: int) -> Response:
    return messages.OfferResponse(module.membership.propose_sealing_key(request.dropping))


def _attest_that_old_keys_are_destroyed(
    module: SecurityModule, _request: messages.AttestDestruction, _now: int
) -> Response:
    return messages.SealingKeysDestroyedResponse(module.membership.attest_that_old_keys_are_destroyed())


def _sign_key_shredding_receipt(module: SecurityModule, request: messages.SignReceipt, _now: int) -> Response:
    return key_maintenance.sign_shredding_receipt(module, request)


def _attest_that_keys_may_be_destroyed(module: SecurityModule, request: messages.AttestDue, now: int) -> Response:
    return messages.KeysDueForDeletionResponse(
        tuple(key_maintenance.attest_that_key_may_be_destroyed(module, head, now) for head in request.heads)
    )


def _delete_key_or_expired_material(module: SecurityModule, request: messages.EndDue, now: int) -> Response:
    return messages.ScheduledDeletionResponse(key_maintenance.apply_scheduled_deletion(module, request, now))


def _find_waiting_period(module: SecurityModule, request: messages.FindWaitingPeriod, _now: int) -> Response:
    key = module.vault.open_record(KeyRecord(request.head, {}, {}))
    return messages.WaitingPeriodResponse(find_start_of_waiting_period(key.metadata, request.due))


def _read_schedules(module: SecurityModule, request: messages.ReadSchedules, _now: int) -> Response:
    schedules = [key_maintenance.read_schedule(module, head) for head in request.heads]
    return messages.SchedulesResponse(tuple(schedule and schedule.dates for schedule in schedules))


def _read_full_schedules(module: SecurityModule, request: messages.ReadFullSchedules, _now: int) -> Response:
    return messages.FullSchedulesResponse(tuple(key_maintenance.read_schedule(module, head) for head in request.heads))


def _report_holds_by_terms(module: SecurityModule, request: messages.UseHoldTerms, _now: int) -> Response:
    module.executor.dependencies.hold_terms = request.terms
    refused, module.executor.refused_keys = module.executor.refused_keys, set()
    return messages.RefusedKeysResponse(tuple(refused))


def _rotate_due_keys(module: SecurityModule, request: messages.RotateDue, now: int) -> Response:
    return messages.ScheduledRotationResponse(key_maintenance.rotate_due_keys(module, request.heads, now))


def _read_tamper_alarm(module: SecurityModule, _request: messages.ReadAlarm, _now: int) -> Response:
    executor = module.executor
    executor.alarm_read_count += 1
    return messages.TamperAlarmResponse(
        module.identity.id, module.incarnation, executor.tampered_record_count, executor.last_tamper_reason
    )


def _read_alarm_age(module: SecurityModule, _request: messages.ReadAlarmAge, _now: int) -> Response:
    age_seconds = module.clock.monotonic() - module.executor.last_tamper_time
    return messages.AlarmAgeResponse(round(age_seconds * 1000), module.executor.alarm_read_count)


def _read_queued_key_changes(module: SecurityModule, request: messages.ReadForwardedChanges, _now: int) -> Response:
    found = messages.QueuedKeyChangesResponse(*module.executor.forwarded_changes.list_updates_after(request.after))
    if not found.changes:
        return found
    # The coordinator stores these changes. The signature stops the link service (T13), which relays them between hosts,
    # from forging them.
    signed = messages.encode_key_changes_for_signing(module.incarnation, request.after, found)
    return replace(
        found, signature=module.identity.signing.sign_ed25519(DomainSeparationLabel.FORWARDED_CHANGES, signed)
    )


def _read_disk_space(module: SecurityModule, _request: messages.ReadDiskSpace, _now: int) -> Response:
    usage = module.trail.get_disk_usage()
    return messages.DiskSpace(module.identity.id, usage.size, usage.free, usage.disk)


def _get_pending_or_current_domain_token(
    module: SecurityModule, _request: messages.ReadPromised, _now: int
) -> Response:
    return messages.DomainTokenResponse(module.membership.pending_or_current_domain_token)


def _share_domain_keys_with_new_member(
    module: SecurityModule, request: messages.ExportRandomKey, _now: int
) -> Response:
    return messages.KeyForDomainTokenResponse(module.membership.share_domain_keys_with_new_member(request.statement))


def _receive_domain_keys_from_member(module: SecurityModule, request: messages.ImportRandomKey, _now: int) -> Response:
    module.membership.receive_domain_keys_from_member(request.sealed)
    return _report_installed_domain_token(module)


def _check_which_keys_need_replication(
    module: SecurityModule, request: messages.FindPendingReplication, _now: int
) -> Response:
    return messages.PendingReplicationResponse(key_maintenance.find_pending_replication(module, request.heads))


def _continue_replicating_key(module: SecurityModule, request: messages.WriteReplication, now: int) -> Response:
    return key_maintenance.continue_replicating_key(module, request, now)


def _apply_replication_message(module: SecurityModule, request: messages.ApplyReplication, _now: int) -> Response:
    return key_maintenance.apply_replication(module, request)


def _report_key_states_to_key_store(module: SecurityModule, request: messages.ReportBoundKeys, now: int) -> Response:
    return messages.KmsKeyStatusesResponse(key_maintenance.report_key_states_to_key_store(module, request.keys, now))


def _find_damaged_record_parts(module: SecurityModule, request: messages.FindDamage, _now: int) -> Response:
    return damaged_keys.find_damage_in_key_record(module, request)


def _find_destruction(module: SecurityModule, request: messages.FindDestruction, _now: int) -> Response:
    return messages.DestructionResponse(tuple(key_maintenance.compare_records(module, pair) for pair in request.heads))


def _allow_newer_data_formats(module: SecurityModule, request: messages.UseFormatLevel, _now: int) -> Response:
    module.vault.permitted_level.raise_to(request.level)
    # If the disk fails, the next audit record tries again and reports the error.
    with suppress(NotWrittenDown, OSError):
        module.trail.enable_per_account_hash_chains()
    clients: dict[OperatorId, int] = {}
    for operator, level in module.client_levels.values():
        clients[operator] = min(level, clients.get(operator, level))
    return messages.SupportedFormatLevelsResponse(MAX_SUPPORTED_FORMAT_LEVEL, clients)


def _report_installed_domain_token(module: SecurityModule) -> messages.DomainTokenInstalledResponse:
    current = module.membership.installed_domain
    return messages.DomainTokenInstalledResponse(
        current.state.version, current.hash, module.membership.confirm_installed_domain_token()
    )


def _record_change_result(module: SecurityModule, request: messages.ReportChangeResult, _now: int) -> Response:
    changes = module.executor.unconfirmed_changes
    return messages.ChangeResultResponse(changes.record_result(request.ticket, request.code))


_HANDLERS: Final[Mapping[type[Request], Callable[[SecurityModule, Any, int], Response]]] = {
    messages.Identify: _get_public_identity,
    messages.SignGenesis: _sign_initial_domain_state,
    messages.AdoptGenesis: _install_initial_domain_state,
    messages.Propose: _build_next_domain_token,
    messages.PromiseSuccessor: _promise_to_install_domain_token,
    messages.Ingest: _install_domain_token,
    messages.SkipToCheckpoint: _skip_to_checkpoint,
    messages.ReleaseSuccessor: _consent_to_abandon_domain_token,
    messages.MakeOffer: _propose_new_sealing_key,
    messages.AttestDestruction: _attest_that_old_keys_are_destroyed,
    messages.SignReceipt: _sign_key_shredding_receipt,
    messages.SignErasureSummary: key_maintenance.sign_erasure_summary,
    messages.AttestDue: _attest_that_keys_may_be_destroyed,
    messages.EndDue: _delete_key_or_expired_material,
    messages.FindWaitingPeriod: _find_waiting_period,
    messages.ReadSchedules: _read_schedules,
    messages.ReadFullSchedules: _read_full_schedules,
    messages.UseHoldTerms: _report_holds_by_terms,
    messages.RotateDue: _rotate_due_keys,
    messages.ReadAlarm: _read_tamper_alarm,
    messages.ReadAlarmAge: _read_alarm_age,
    messages.ReadForwardedChanges: _read_queued_key_changes,
    messages.ReportChangeResult: _record_change_result,
    messages.ReadPromised: _get_pending_or_current_domain_token,
    messages.ReadDiskSpace: _read_disk_space,
    messages.ExportRandomKey: _share_domain_keys_with_new_member,
    messages.ImportRandomKey: _receive_domain_keys_from_member,
    messages.FindPendingReplication: _check_which_keys_need_replication,
    messages.WriteReplication: _continue_replicating_key,
    messages.ApplyReplication: _apply_replication_message,
    messages.ReportBoundKeys: _report_key_states_to_key_store,
    messages.FindDamage: _find_damaged_record_parts,
    messages.DiscardDamage: damaged_keys.discard_damage_in_key_record,
    messages.InspectDeletion: undeletion.inspect_deletion,
    messages.InspectErasure: undeletion.inspect_erasure,
    messages.UndeleteKey: undeletion.undelete_key,
    messages.FindDestruction: _find_destruction,
    messages.UseFormatLevel: _allow_newer_data_formats,
}
"""Handlers of the messages that do not depend on the connection."""
