"""The coordinator verifies every document, whether it comes from an operator, a module, the database or the disk."""

import asyncio

import pytest
from msgspec.structs import replace

from keystead.core.domain.domain_token import hash_token
from keystead.core.domain.promise import PROMISE_CODEC, sign_promise_to_install_domain_token
from keystead.core.domain.release import CONSENT_TO_ABANDON_CODEC
from keystead.core.protocols.coordination import sign_request_to_install_token
from keystead.errors import DropDenied, QuorumNotMet, SignatureError
from keystead.services.coordinator.installation.coordinator import Coordinator
from keystead.services.coordinator.installation.ledger import DomainTokenChain
from tests.simulators.coordination import run_coordination_scenario
from tests.simulators.forgery import break_signature, forge_genesis, forge_token, remove_approvals
from tests.simulators.memory_domain_tokens import MemoryTokenRepository
from tests.simulators.modules import ModuleDomain
from tests.unit.services.coordinator.installation.abandonment import (
    make_abandon_request,
    request_abandonment,
    submit_half_promised_token,
)


def forge_each(codec, documents):
    return {member: break_signature(codec, document) for member, document in documents.items()}


async def start_abandoning(world):
    """Return the stored token, with the promise and the consent of one of two members."""
    request = await submit_half_promised_token(world)
    await request_abandonment(world, make_abandon_request(world, request))
    await world.wait_until(lambda: world.coordinator.ledger.installation_in_progress.releases)
    (stored,) = await world.tokens.list_accepted_domain_tokens()
    return stored


def sign_promises(world, token):
    promises = {}
    for host in world.hosts:
        identity = host.module.identity
        signed = sign_promise_to_install_domain_token(
            world.state.domain, world.domain.hash, hash_token(token), identity.id, identity.signing
        )
        promises[identity.id] = PROMISE_CODEC.encode(signed)
    return promises


def test_a_forged_genesis_is_refused():
    domain = ModuleDomain(1).install_genesis()
    with pytest.raises(SignatureError):
        DomainTokenChain(forge_genesis(domain.genesis), domain.state.domain_id)


def test_a_forged_token_from_an_operator_is_refused():
    async def scenario(world):
        await world.start_coordinator()
        token = forge_token(world.make_install_request().token)
        request = sign_request_to_install_token(
            token, world.domain.operators["officer"].id, world.domain.keys["officer"]
        )
        with pytest.raises(SignatureError):
            await asyncio.wait_for(world.install(request), 10)  # seconds of virtual time

    run_coordination_scenario(scenario)


def test_a_forged_token_from_a_module_is_refused():
    async def scenario(world):
        await world.start_coordinator()
        with pytest.raises(SignatureError):
            await world.coordinator.install_token_recovered_from_module(forge_token(world.make_install_request().token))

    run_coordination_scenario(scenario)


def test_a_request_to_abandon_needs_a_quorum():
    async def scenario(world):
        await world.start_coordinator()
        request = await submit_half_promised_token(world)
        with pytest.raises(QuorumNotMet):
            await request_abandonment(world, remove_approvals(make_abandon_request(world, request)))
        assert "save abandonment" not in world.steps

    run_coordination_scenario(scenario)


def test_a_consent_in_the_name_of_another_member_is_not_stored():
    async def scenario(world):
        await world.start_coordinator()
        stored = await start_abandoning(world)
        (consent,) = stored.releases.values()
        with pytest.raises(SignatureError):
            await world.coordinator.record_consent_to_abandon_token(world.hosts[1].module.identity.id, consent)
        assert await world.tokens.list_accepted_domain_tokens() == [stored]

    run_coordination_scenario(scenario)


FORGED_ROWS = {
    "token": (SignatureError, lambda row: replace(row, token=forge_token(row.token), promises={}, releases={})),
    "promise": (SignatureError, lambda row: replace(row, promises=forge_each(PROMISE_CODEC, row.promises))),
    "consent": (SignatureError, lambda row: replace(row, releases=forge_each(CONSENT_TO_ABANDON_CODEC, row.releases))),
    "request to abandon": (QuorumNotMet, lambda row: replace(row, abandonment=remove_approvals(row.abandonment))),
}


@pytest.mark.parametrize(("error", "forge"), FORGED_ROWS.values(), ids=FORGED_ROWS)
def test_a_forged_document_in_the_database_is_not_loaded(error, forge):
    async def scenario(world):
        process = await world.start_coordinator()
        forged = forge(await start_abandoning(world))
        process.kill()

        class ForgedRepository(MemoryTokenRepository):
            async def list_accepted_domain_tokens(self, after_version=0):
                return [forged]

        ledger = DomainTokenChain(world.domain.genesis, world.state.domain_id)
        coordinator = Coordinator(
            ledger, ForgedRepository(), world.keys, world.documents, world.domain.clock, world.report
        )
        with pytest.raises(error):
            await coordinator.resume_token_installation()
        assert ledger.entries == []

    run_coordination_scenario(scenario)


def test_only_a_quorum_shortens_the_list_of_members_to_wait_for():
    async def scenario(world):
        await world.start_coordinator()
        stored = await start_abandoning(world)
        entry = replace(
            world.coordinator.ledger.installation_in_progress, abandonment=remove_approvals(stored.abandonment)
        )
        with pytest.raises(QuorumNotMet):
            _ = entry.pending_members

    run_coordination_scenario(scenario)


@pytest.mark.parametrize("forged", ["token", "promises", "pending token"])
def test_a_forged_document_on_the_disk_does_not_reach_the_database(forged):
    async def scenario(world):
        token = world.make_install_request().token
        if forged == "promises":
            world.documents.write_installed_domain_token(
                1, token, forge_each(PROMISE_CODEC, sign_promises(world, token))
            )
        elif forged == "token":
            token = forge_token(token)
            world.documents.write_installed_domain_token(1, token, sign_promises(world, token))
        else:
            world.documents.write_pending_domain_token(forge_token(token))
        await world.start_coordinator()
        assert [event for event, _ in world.events] == ["documents_refused"]
        assert await world.tokens.list_accepted_domain_tokens() == []

    run_coordination_scenario(scenario)


def test_a_token_from_a_module_must_be_safe_to_install():
    async def refuse(_entry):
        raise DropDenied("keys would be lost")

    async def scenario(world):
        await world.start_coordinator()
        world.coordinator.check_installable = refuse
        with pytest.raises(DropDenied):
            await world.coordinator.install_token_recovered_from_module(world.make_install_request().token)

    run_coordination_scenario(scenario)
