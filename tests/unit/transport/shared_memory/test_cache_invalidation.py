"""The front ends of a host know at once which keys and aliases one of them has changed."""

import os

from keystead.primitives.randomness import SystemRandomness
from keystead.transport.shared_memory.cache_invalidation import CacheVersionTable


def test_a_change_is_known_to_all_and_never_looks_like_an_earlier_one() -> None:
    """Also if another process made it."""
    stamps = CacheVersionTable(SystemRandomness())
    seen = {stamps.get_cache_version("alias/a")}
    for _ in range(3):
        process = os.fork()
        if process == 0:
            stamps.invalidate("alias/a")
            os._exit(0)
        os.waitpid(process, 0)
        assert stamps.get_cache_version("alias/a") not in seen
        seen.add(stamps.get_cache_version("alias/a"))
