"""Opens the keys of a drill with a recovery member or an HSM, and changes neither (``spec/encrypted-backups.md``)."""

from contextlib import closing
from functools import partial
from itertools import chain
from pathlib import Path

from msgspec.structs import replace

from keystead.admin.backup.common import proof
from keystead.admin.recovery import commands, following
from keystead.admin.recovery.member import RecoveryMember, read_medium
from keystead.bootstrap.device import HSM_KEY_NAME_FILE, require_pkcs11
from keystead.core.backup.catalog import Proof
from keystead.core.backup.inventory import Material
from keystead.core.ports import FileUnchanged
from keystead.errors import OperatorError, PeerUnavailable, Refusal, UsageError
from keystead.host import service_names
from keystead.host.config.schema import HardwareSecurityModule
from keystead.host.config.toml_io import load
from keystead.host.data_directory import SQLITE_FILE
from keystead.host.system import HostClock, HostDisk
from keystead.host.terminal import print_message
from keystead.output.printing import TerminalDialog
from keystead.persistence.domain.domain_directory import DomainDirectory
from keystead.persistence.spilling_map import spill_beside
from keystead.primitives.randomness import SystemRandomness
from keystead.services.device.domain import DomainMembershipTracker
from keystead.services.device.pin import PinFile
from keystead.services.security_module import backup_proof
from keystead.services.security_module.device import Hsm
from keystead.services.security_module.membership.membership import Membership
from keystead.services.security_module.state import module_file, root_slot, store
from keystead.services.security_module.state.device_slot import RootSecretsInHsm


def load_key_opener(medium: Path | None, passphrase_file: Path | None, device: Path | None) -> proof.KeyOpener | None:
    """Return the recovery member or the HSM that the options of a drill name, if any; raises OperatorError."""
    if medium is not None and device is not None:
        raise UsageError("a drill tries either --medium or --device", "run one drill for each")
    if medium is None and passphrase_file is not None:
        raise UsageError("--passphrase-file is for a recovery member", "name its directory with --medium")
    if device is not None:
        require_pkcs11()
        hsm = service_names.read_hsm_configuration(device)
        return partial(_prove_with_hsm, hsm, PinFile(Path(hsm.pin_file), HostDisk(Path(f"{device}.state"))))
    if medium is None:
        return None
    passphrase = commands.unlock_medium(commands.RecoveryMemberFiles(medium, passphrase_file))
    disk = read_medium(medium)
    slot = root_slot.PassphraseProtectedRootSecrets(disk, SystemRandomness(), passphrase)
    return partial(_prove_with_member, store.open_state_store(slot, disk, SystemRandomness()))


def _prove_with_member(
    state_store: store.StateStore, directory: Path, domain: DomainDirectory
) -> proof.ProofResult | None:
    if state_store.record is None or state_store.record.genesis != domain.genesis:
        return None
    membership = Membership(state_store, lambda: domain.domain, SystemRandomness(), lambda _: None)
    membership.install_stored_token()
    with closing(RecoveryMember(state_store, membership)) as member:
        member.require_sealing_key_of(domain.state)
        recovery = member.find_own_recovery()
        if recovery is not None and not following.has_recovery(domain, recovery):
            member.set_aside_own_recovery(domain, *following.find_learned_version(recovery, domain))
        member.apply_missed_domain_changes(domain)
        return _prove_records(state_store, membership, directory)


def _prove_with_hsm(
    hsm: HardwareSecurityModule, pin: PinFile, directory: Path, domain: DomainDirectory
) -> proof.ProofResult | None:
    """Try the modules that have a root secret in the HSM, until one opens every key."""
    from keystead.services.device import server, token  # noqa: PLC0415 - an optional dependency

    result = None
    for module in service_names.read_module_list(directory):
        key_name = HostDisk(directory / service_names.format_device_service_name(module)).read(HSM_KEY_NAME_FILE)
        if key_name is None:
            continue
        # Stops a forged backup from choosing the library: only this setting is taken from it.
        has_domain_keys = load(directory / module / service_names.HSM_CONFIG_FILE, HardwareSecurityModule).domain_keys
        tracker = DomainMembershipTracker(lambda: domain) if has_domain_keys else None
        with closing(token.Pkcs11Token(hsm.library, hsm.token, pin, key_name)) as keys:
            try:
                if not keys.list_root_secrets():
                    continue
                result = _prove_with_module(Hsm(server.UnchangingConnection(keys, tracker)), directory / module, domain)
            except (Refusal, PeerUnavailable) as error:
                raise OperatorError(f"the HSM failed: {error}", "check the HSM, and repeat the drill") from None
            except FileUnchanged:  # nothing else is ever written
                raise OperatorError("the HSM refused the PIN", "correct it now: each drill risks a lockout") from None
        if result.proof is Proof.PROVED:
            break
        print_message(f"{module} does not open the backup with this HSM: {result.problem}")
    return result


def _prove_with_module(device: Hsm, module: Path, domain: DomainDirectory) -> proof.ProofResult:
    disk, slot = backup_proof.MemoryDisk(proof.read_module_files(module)), RootSecretsInHsm(device)
    if module_file.read_generation(disk) not in slot.load_secrets():
        return proof.ProofResult(Proof.FAILED, "the HSM lacks the root secret that the module had at this backup")
    state_store, membership = backup_proof.start_module(slot, disk, domain, SystemRandomness(), HostClock().now())
    return _prove_records(state_store, membership, module.parent)


def _prove_records(state_store: store.StateStore, membership: Membership, directory: Path) -> proof.ProofResult:
    identity, installed = state_store.identity, membership.installed_domain
    member = installed.state.find_member(identity.id)
    if member is None or not installed.keys:
        return proof.ProofResult(Proof.FAILED, f"the backup's domain has no member {identity.id.hex()[:8]} with keys")
    records = chain.from_iterable(proof.read_records(directory / SQLITE_FILE, TerminalDialog()))
    ids = spill_beside(directory / SQLITE_FILE)(Material, bytes)
    result = proof.judge_output(backup_proof.open_records(identity, installed, records, SystemRandomness(), ids), ids)
    return replace(result, opened_with=member.name)
