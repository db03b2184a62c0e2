"""Tries a kept copy of modules' files on a later domain, with the modules' own code and without its checks."""

import shutil
from contextlib import suppress
from pathlib import Path

from keystead.admin.backup.common.proof import read_module_files
from keystead.admin.domain.documents import DomainDocumentLocation, read_domain
from keystead.errors import Refusal
from keystead.primitives.randomness import SystemRandomness
from keystead.services.security_module.backup_proof import MemoryDisk
from keystead.services.security_module.membership.tokens import decrypt_domain_keys
from keystead.services.security_module.state.root_slot import RootSecretsInFiles
from keystead.services.security_module.state.store import open_state_store


def keep_modules(data: Path, copy: Path) -> Path:
    """Copy the directories of a host's modules."""
    for directory in data.glob("module-*"):
        shutil.copytree(directory, copy / directory.name, ignore=shutil.ignore_patterns("audit"))
    return copy


def list_openers_of_newest_key(copy: Path, later: Path) -> list[str]:
    """Return the modules of a copy that decrypt the newest domain key from any token in a later data directory."""
    domain = read_domain(DomainDocumentLocation(data=later))
    newest = domain.state.newest_key_id
    tokens = [token for _, token in domain.iter_verified_tokens() if token.state.find_domain_key(newest)]
    directories = list(copy.glob("module-*"))
    assert tokens
    assert directories
    openers = set()
    for directory in directories:
        disk = MemoryDisk(read_module_files(directory))
        store = open_state_store(RootSecretsInFiles(disk, SystemRandomness()), disk, SystemRandomness())
        for key in filter(None, (store.identity.sealing, store.offered_key)):
            for token in tokens:
                with suppress(Refusal):
                    if newest in decrypt_domain_keys(token, store.identity.id, key):
                        openers.add(directory.name)
    return sorted(openers)
