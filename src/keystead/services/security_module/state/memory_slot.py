"""Keeps a module's root secrets in memory only. Other running modules of the host hold copies in escrow.

A root secret encrypts the module's file. No disk ever contains one, so old disk images cannot be decrypted (M24). If
all modules of the host stop at the same time, the secrets are lost, and with them the modules' files (L19).

The current secret and the next one are both in escrow, so the module can switch to the next one without waiting. Each
change of this pair has a *revision* number. An escrow that stores a new revision discards the previous one.
"""

from collections.abc import Callable, Mapping
from typing import Final

from keystead.core.domain.state import RootSlotKind
from keystead.core.ports import Randomness
from keystead.errors import NoKeeper
from keystead.primitives.secret import Secret
from keystead.services.security_module.state.root_slot import GENERATION_NUMBER_BYTES, ROOT_SECRET_BYTES

_ROOT_SECRET_ENTRY_BYTES: Final = GENERATION_NUMBER_BYTES + ROOT_SECRET_BYTES
_UNKNOWN_SECRETS_REVISION: Final = -1


class RootSecretsInMemory:
    """The module's own copy of its root secrets, and which other module holds which revision of them.

    Owned by the event loop.
    """

    kind = RootSlotKind.MEMORY
    device = None

    def __init__(
        self, name: bytes, generation: int, opens_file: Callable[[Secret], bool], randomness: Randomness
    ) -> None:
        """Start without the current secret; ``restore`` loads it from escrow.

        ``name`` identifies the slot and is not secret. ``generation`` is the generation of the module's file, or 0 if
        there is no file. ``opens_file`` tests a secret against the file, because an escrow that was unreachable may
        hold an unused secret of the same generation.
        """
        self.name = name
        self.revision = 0
        """Incremented with each change of the secrets in escrow."""
        self.on_change: Callable[[], None] = lambda: None
        """Called when there is a new revision, or an escrow has confirmed one."""
        self._opens_file = opens_file
        self._randomness = randomness
        self._current_generation = generation
        self._secrets: dict[int, Secret] = {}
        self._escrows: dict[str, int] = {}
        """The revision that each escrow has confirmed, or ``_UNKNOWN_SECRETS_REVISION``."""
        if generation == 0:
            self._generate_next_secret()

    @property
    def can_decrypt_state_file(self) -> bool:
        """Whether the root secret that decrypts the module's file is available."""
        return self._current_generation == 0 or self._current_generation in self._secrets

    @property
    def is_ready(self) -> bool:
        """Whether the module has its root secret and can start. A new module must also have copied it to a peer."""
        return self.can_decrypt_state_file and (self._current_generation > 0 or self._has_up_to_date_peer_copy)

    @property
    def are_old_secrets_erased(self) -> bool:
        """Whether all other modules have confirmed that they deleted their copies of the destroyed root secrets."""
        return all(revision == self.revision for revision in self._escrows.values())

    def load_secrets(self) -> Mapping[int, Secret]:
        """Return ``{generation: secret}`` for the current root secret, or an empty mapping if it is missing.

        The secret that was generated in advance for the next generation is not included.
        """
        return (
            {self._current_generation: self._secrets[self._current_generation]}
            if self._current_generation in self._secrets
            else {}
        )

    def create_new_root_secret(self, after: int) -> Secret:
        """Switch to the root secret that was generated in advance, and return it.

        Raises ``NoKeeper`` if no other module holds a copy of the new secret yet.
        """
        # A file sealed under a secret that no other module holds would be lost at the next restart.
        if not self._has_up_to_date_peer_copy:
            raise NoKeeper("no other module of this host holds the next root secret yet")
        self._current_generation = after + 1
        self._generate_next_secret()
        return self._secrets[self._current_generation]

    def destroy(self, generation: int) -> None:
        """Wipe a root secret from this module's memory.

        Other modules delete their copies when they receive the new list of secrets; see ``are_old_secrets_erased``.
        """
        self._secrets.pop(generation).wipe()
        if generation == self._current_generation:
            self._current_generation = generation - 1
            self._secrets.pop(generation + 1).wipe()
            self._generate_next_secret()
        else:
            self._increment_revision()

    def serialize(self) -> Secret:
        """Serialize the root secrets, each preceded by its generation number, for other modules to hold in memory."""
        content = Secret.zeros(_ROOT_SECRET_ENTRY_BYTES * len(self._secrets))
        for start, generation in zip(
            range(0, len(content), _ROOT_SECRET_ENTRY_BYTES), sorted(self._secrets), strict=True
        ):
            content.view[start : start + GENERATION_NUMBER_BYTES] = generation.to_bytes(GENERATION_NUMBER_BYTES, "big")
            content.view[start + GENERATION_NUMBER_BYTES : start + _ROOT_SECRET_ENTRY_BYTES] = self._secrets[
                generation
            ].view
        return content

    def restore(self, content: Secret) -> None:
        """Recover the state file's root secret from ``content``, the copy that a peer module returned.

        Does nothing if none of the secrets in ``content`` decrypts the file.
        """
        for start in range(0, len(content) - _ROOT_SECRET_ENTRY_BYTES + 1, _ROOT_SECRET_ENTRY_BYTES):
            generation = int.from_bytes(content.view[start : start + GENERATION_NUMBER_BYTES], "big")
            secret = Secret.from_buffer(
                content.view[start + GENERATION_NUMBER_BYTES : start + _ROOT_SECRET_ENTRY_BYTES]
            )
            if generation == self._current_generation and not self.can_decrypt_state_file and self._opens_file(secret):
                self._secrets[generation] = secret
                self._generate_next_secret()

    def set_revision_of_peer_copy(self, escrow: str, revision: int = _UNKNOWN_SECRETS_REVISION) -> None:
        """Store the revision number of a peer module's copy of this module's root secrets.

        Omit ``revision`` if it is unknown. The peer may then still have old secrets, so ``are_old_secrets_erased`` is
        false.
        """
        self._escrows[escrow] = revision
        self.on_change()

    def remove_peer_module(self, escrow: str) -> None:
        """Record that another module's process has ended, which destroyed its copy of the root secrets."""
        self._escrows.pop(escrow, None)

    @property
    def _has_up_to_date_peer_copy(self) -> bool:
        return self.revision in self._escrows.values()

    def _generate_next_secret(self) -> None:
        self._secrets[self._current_generation + 1] = Secret.random(ROOT_SECRET_BYTES, self._randomness)
        self._increment_revision()

    def _increment_revision(self) -> None:
        self.revision += 1
        self.on_change()
