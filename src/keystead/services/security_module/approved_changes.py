"""Records the changes of keys that a quorum has approved. They create no domain token that would name its operators."""

from typing import Final

import msgspec

from keystead.core.audit import blocks
from keystead.core.domain.change_request import APPROVED_REQUEST_CODEC
from keystead.core.protocols.proof import CallerClaims, encode_caller_claims
from keystead.identifiers import OperatorId
from keystead.services.security_module.module import SecurityModule

_REQUEST_ID_BYTES: Final = 16
_NO_FRONT_END: Final = OperatorId(bytes(16))


def record_approved_change(
    module: SecurityModule, action: str, key: str, approved: bytes, now: int, code: str = ""
) -> blocks.RecordBlock:
    """Write the audit record of a verified request, and return its block; raises NotWrittenDown."""
    signers = {signature.operator for signature in APPROVED_REQUEST_CODEC.decode(approved).signatures}
    operators = module.membership.installed_domain.state.operators
    names = {operator.id.hex(): operator.name for operator in operators if operator.id in signers}
    context = {blocks.APPROVERS_CONTEXT_KEY: msgspec.json.encode(names).decode()}

    _, _, _, region, account, _ = key.split(":")
    claims = CallerClaims(blocks.QUORUM_PRINCIPAL, account, region, action, _NO_FRONT_END, context)
    record = blocks.AuditRecord(module.randomness.generate_bytes(_REQUEST_ID_BYTES), 0, (0,), ({},), code)
    block = blocks.RecordBlock(now, (encode_caller_claims(claims),), (key,), (record,))
    module.trail.record(block)
    return block
