"""Saves each new botocore session from working through the lists of all AWS endpoints, services and event names.

The caches serve this process and its forks.
"""

from functools import cache
from pathlib import Path

from botocore.hooks import EventAliaser
from botocore.loaders import JSONFileLoader, Loader
from botocore.session import Session


def install_caches() -> None:
    _cache_endpoints()
    _cache_service_names()
    _cache_event_names()


def _cache_endpoints() -> None:
    load_file = JSONFileLoader.load_file
    path = str(Path(Loader.BUILTIN_DATA_PATH) / "endpoints")
    endpoints = JSONFileLoader().load_file(path)
    JSONFileLoader.load_file = lambda loader, file: endpoints if file == path else load_file(loader, file)


def _cache_service_names() -> None:
    list_services = Loader.list_available_services
    builtin = Loader([Loader.BUILTIN_DATA_PATH], include_default_search_paths=False)
    for type_name in ("service-2", "endpoint-rule-set-1", "paginators-1", "waiters-2"):
        list_services(builtin, type_name)

    def list_cached_services(loader: Loader, type_name: str) -> list[str]:
        other_paths = [path for path in loader.search_paths if path != Loader.BUILTIN_DATA_PATH]
        others = Loader(other_paths, include_default_search_paths=False)
        return sorted({*list_services(builtin, type_name), *list_services(others, type_name)})

    Loader.list_available_services = list_cached_services


def _cache_event_names() -> None:
    rename_event = cache(EventAliaser(None)._alias_event_name)  # noqa: SLF001 - there is no public method
    EventAliaser._alias_event_name = staticmethod(rename_event)  # noqa: SLF001
    Session()  # fills the cache before any fork
