"""Converts text and paths without pydantic, which typer would load for them in a sixth of a short command's time."""

import os
from pathlib import Path
from typing import Any


class _PlainConversion:
    """Stands in for typer's conversion of one parameter, and leaves to it every value that could be rejected."""

    def __init__(self, parameter: Any) -> None:  # noqa: ANN401 - typer keeps the type private
        self._get_full_conversion = parameter.get_runtime_param
        self._descriptor = parameter.type_descriptor

    def coerce(self, value: Any, **origin: object) -> object:  # noqa: ANN401 - as above
        """Return the value in the type of the parameter."""
        if value is None:
            return None
        is_list = self._descriptor.is_variadic
        kind = self._descriptor.item_type if is_list else self._descriptor.annotation
        items = list(value) if is_list else [value]
        if kind is str or (
            kind is Path and not self._descriptor.parameter_info.resolve_path and all(map(_is_usable, items))
        ):
            return [kind(item) for item in items] if is_list else kind(value)
        return self._get_full_conversion().coerce(value, **origin)


def _is_usable(path: str) -> bool:
    return "\0" not in str(path) and (os.access(path, os.R_OK) or not os.path.lexists(path))


def convert_plain_values_directly(parameter: Any) -> None:  # noqa: ANN401 - as above
    """Make an option or argument use pydantic only for numbers, choices, and paths that cannot be read."""
    conversion = _PlainConversion(parameter)
    parameter.get_runtime_param = lambda: conversion
