"""The fields that `set` and `update` write. `src/handles/record-update.ts` has the same rules."""

import enum
from collections.abc import Mapping
from typing import Any, Final

from ._errors import error_of, invalid
from ._generated import VALUE_DEPTH
from ._values import Model, Value, dumps, is_mapping, loads, stored_form


class _Sentinel(enum.Enum):
    REMOVE = "REMOVE"


REMOVE: Final = _Sentinel.REMOVE
"""As the value of a field in `set` or `update`, removes that field. None is an ordinary value, JSON's null."""

Fields = Mapping[str, Value] | Model
"""Fields to write. `set` merges a nested dictionary field by field, and `update` replaces it."""


def fields_of(fields: object, absent: object = REMOVE) -> Mapping[str, Value]:
    """Setting a model removes the optional fields that it lacks, so that the record is read back as that model."""
    fields = _dumped(fields, absent)
    if not is_mapping(fields):
        raise invalid(f"fields must be a dictionary, not {type(fields).__name__}")
    return fields


def _dumped(value: Value, absent: object = REMOVE) -> Value:
    return stored_form(value, absent) if hasattr(value, "model_dump") else value


def set_arguments(fields: Fields) -> dict[str, Any]:
    """Returns the arguments of the operation `set`, which lists the fields to remove separately."""
    unset: list[list[str]] = []
    kept = _without_removed(fields_of(fields), [], unset)
    return {"fields": kept, "unset": unset} if unset else {"fields": kept}


def update_arguments(fields: Fields) -> dict[str, Any]:
    """`exact` makes a difference only to nested dictionaries."""
    arguments = set_arguments(fields)
    return {**arguments, "exact": True} if any(map(is_mapping, arguments["fields"].values())) else arguments


def _without_removed(fields: Mapping[str, Value], path: list[str], unset: list[list[str]]) -> dict[str, Value]:
    if len(path) > VALUE_DEPTH:
        raise error_of("too_large", f"fields must be nested at most {VALUE_DEPTH} levels deep", {"limit": VALUE_DEPTH})
    kept: dict[str, Value] = {}
    for name, field in fields.items():
        if field is REMOVE:
            unset.append([*path, name])
        else:
            field = _dumped(field)
            kept[name] = _without_removed(field, [*path, name], unset) if is_mapping(field) else field
    return kept


def with_fields(value: Value, fields: Value) -> Value:
    """Returns what `update(fields)` makes of a value. It shares nothing with `fields`, which the caller may change."""
    fields = _dumped(fields)
    if not is_mapping(fields):
        fields = loads(dumps(fields))
    if not is_mapping(fields):
        return fields
    merged = dict(value) if is_mapping(value) else {}
    for name, field in fields.items():
        if field is REMOVE:
            merged.pop(name, None)
        else:
            merged[name] = with_fields(None, field)
    return merged
