"""Keeps a library from loading large modules that the commands never make it use."""

import sys
from collections.abc import Iterator
from contextlib import contextmanager
from importlib import import_module
from types import ModuleType


class _DeferredModule(ModuleType):
    """Loads a module when one of its members is used. With ``importlib.util.LazyLoader``, ``import`` is such a use."""

    def __getattr__(self, member: str) -> object:
        _withdraw(self.__name__)
        return getattr(import_module(self.__name__), member)


@contextmanager
def defer_imports(*names: str) -> Iterator[None]:
    """Make ``import NAME`` within the block bind a stand-in. Later imports are not affected."""
    for name in names:
        sys.modules.setdefault(name, _DeferredModule(name))
    try:
        yield
    finally:
        for name in names:
            _withdraw(name)


def _withdraw(name: str) -> None:
    if isinstance(sys.modules.get(name), _DeferredModule):
        del sys.modules[name]
