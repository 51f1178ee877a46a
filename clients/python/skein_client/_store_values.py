"""
Converts between the value of a LangGraph item and the fields that a record can hold. A part that a record cannot hold
becomes one string, so that it merges and is picked as a whole. `packages/frameworks/langgraph-values.ts` is the same in
TypeScript, and describes these strings.
"""

import json
import re
from collections.abc import Iterator, Mapping
from contextlib import suppress
from dataclasses import fields, is_dataclass
from datetime import date, time
from enum import Enum
from math import isfinite
from typing import Any, NamedTuple
from uuid import UUID

from ._generated import VALUE_BYTES
from ._texts import digest_of, is_well_formed, json_of
from ._values import MAX_INTEGER, Model, Value, dump_model, from_json, is_list, is_mapping, tagged

_INLINE_SUFFIX = " [skein:json]"
_LONG_SUFFIX = re.compile(r"… \[skein:long \d+ characters, ([0-9a-f]{64})\]\Z")
_WHOLE_FIELD = "[skein:value]"

_PREVIEW_CHARACTERS = 2_000
_MAX_VALUE_BYTES = 700_000
_MAX_FIELDS = 4_000
_MAX_DEPTH = 24
_MAX_PATH_BYTES = 1_008
_HEADER_BYTES = 16
_UNSTORABLE = 2**63
"""The size of a value that a field cannot hold."""


class _Stored(NamedTuple):
    value: Value
    size_bytes: int
    fields: int
    texts: Mapping[str, str]


def plain(value: Any, keeps_infinity: bool = False) -> Value:
    """Returns a copy that is JSON data, converted as by LangGraph's stores for SQL. It may contain `bytes` too."""
    if isinstance(value, Enum):
        return plain(value.value)
    if isinstance(value, float):
        return float(value) if keeps_infinity or isfinite(value) else None
    if value is None or isinstance(value, (str, int, bytes)):
        return value
    if is_mapping(value):
        return {_name_of(plain(name)): plain(part, keeps_infinity) for name, part in value.items()}
    if is_list(value):
        return [plain(item) for item in value]
    if isinstance(value, (date, time)):
        return value.isoformat()
    if isinstance(value, UUID):
        return str(value)
    if isinstance(value, Model):
        return plain(dump_model(value))
    if is_dataclass(value):
        return {field.name: plain(getattr(value, field.name)) for field in fields(value)}
    raise TypeError(f"a value of type {type(value).__name__} cannot be stored; convert it to JSON data")


def _name_of(name: Value) -> str:
    return name if isinstance(name, str) else json.dumps(name)


def encode_item(value: Mapping[str, Value]) -> tuple[dict[str, Value], Mapping[str, str]]:
    """Returns the fields to store, and by digest the long texts to which they refer. `value` must be `plain`."""
    stored = _encode(value, 0, 0)
    return (dict(stored.value) if is_mapping(stored.value) else {_WHOLE_FIELD: stored.value}), stored.texts


def _encode(value: Value, depth: int, path_bytes: int) -> _Stored:
    stored = _encode_fields(value, depth, path_bytes) if is_mapping(value) else _encode_leaf(value, depth, path_bytes)
    if stored is not None:
        return stored
    whole = json_of(tagged(value))
    if _size_of(whole + _INLINE_SUFFIX, 0) <= VALUE_BYTES:
        return _stored_leaf(whole + _INLINE_SUFFIX, path_bytes, {})
    digest = digest_of(whole)
    text = value if isinstance(value, str) else whole
    preview = text[:_PREVIEW_CHARACTERS].encode(errors="replace").decode()
    return _stored_leaf(f"{preview}… [skein:long {len(text)} characters, {digest}]", path_bytes, {digest: whole})


def _encode_fields(value: Mapping[str, Value], depth: int, path_bytes: int) -> _Stored | None:
    if depth >= _MAX_DEPTH or len(value) > _MAX_FIELDS or _WHOLE_FIELD in value or not all(map(_is_name, value)):
        return None
    paths = {name: path_bytes + len(name.encode()) + 3 for name in value}
    if not paths:
        return _stored_leaf({}, path_bytes, {})
    if max(paths.values()) > _MAX_PATH_BYTES:
        return None
    parts = {name: _encode(part, depth + 1, paths[name]) for name, part in value.items()}
    size_bytes = sum(part.size_bytes for part in parts.values())
    count = sum(part.fields for part in parts.values())
    if size_bytes > _MAX_VALUE_BYTES or count > _MAX_FIELDS:
        return None
    texts = {digest: text for part in parts.values() for digest, text in part.texts.items()}
    return _Stored({name: part.value for name, part in parts.items()}, size_bytes, count, texts)


def _encode_leaf(value: Value, depth: int, path_bytes: int) -> _Stored | None:
    is_ambiguous = isinstance(value, str) and (value.endswith(_INLINE_SUFFIX) or digest_in(value) is not None)
    return None if is_ambiguous or _size_of(value, depth) > VALUE_BYTES else _stored_leaf(value, path_bytes, {})


def _stored_leaf(value: Value, path_bytes: int, texts: Mapping[str, str]) -> _Stored:
    return _Stored(value, _size_of(value, 0) + path_bytes + _HEADER_BYTES, 1, texts)


def _size_of(value: Value, depth: int) -> int:
    """Returns an upper bound of a value's bytes in a field and in a request."""
    if isinstance(value, str):
        return len(json.dumps(value, ensure_ascii=False).encode()) + 3 if is_well_formed(value) else _UNSTORABLE
    if isinstance(value, bytes):
        return len(value) * 4 // 3 + 2 * _HEADER_BYTES
    if is_mapping(value):
        if not all(map(_is_name, value)):
            return _UNSTORABLE
        value = [*value.keys(), *value.values()]
    if not is_list(value):
        return _UNSTORABLE if isinstance(value, int) and abs(value) > MAX_INTEGER else _HEADER_BYTES
    if depth >= _MAX_DEPTH:
        return _UNSTORABLE
    return _HEADER_BYTES + sum(max(_HEADER_BYTES, _size_of(part, depth + 1)) for part in value)


def _is_name(name: str) -> bool:
    return name != "__proto__" and is_well_formed(name)


def digest_in(field: Value) -> str | None:
    """Returns the digest of the long text to which a stored field refers."""
    found = _LONG_SUFFIX.search(field[-128:]) if isinstance(field, str) else None
    return None if found is None else found[1]


def long_digests(field: Value) -> Iterator[str]:
    """Yields the digests of the texts that `decode_item` needs."""
    if is_mapping(field):
        for part in field.values():
            yield from long_digests(part)
    elif (digest := digest_in(field)) is not None:
        yield digest


def decode_item(stored: Mapping[str, Value], texts: Mapping[str, str]) -> dict[str, Value]:
    """Inverts `encode_item`."""
    value: dict[str, Value] = _decode(stored, texts)
    # The whole value has other fields beside it if a concurrent writer has changed them.
    whole = value.pop(_WHOLE_FIELD, None)
    return {**whole, **value} if is_mapping(whole) else value


def _decode(field: Value, texts: Mapping[str, str]) -> Value:
    if is_mapping(field):
        return {name: _decode(part, texts) for name, part in field.items()}
    # Any client can write a string that only looks converted. It is returned as it is.
    with suppress(ValueError):
        if (digest := digest_in(field)) is not None:
            return json.loads(texts[digest], object_hook=from_json)
        if isinstance(field, str) and field.endswith(_INLINE_SUFFIX):
            return json.loads(field.removesuffix(_INLINE_SUFFIX), object_hook=from_json)
    return field


def shape_of(value: Value) -> Value:
    """
    Returns what a record does not keep: the order of fields, and which whole numbers are floats. The shape is the value
    with 1 for each of those, and 0 for each other part without fields.
    """
    if is_mapping(value):
        return {name: shape_of(part) for name, part in value.items()}
    if is_list(value):
        items = [shape_of(item) for item in value]
        return items if any(items) else 0
    return int(isinstance(value, float) and value.is_integer())


def with_shape(value: Value, shape: Value) -> Value:
    """Inverts what a record has done to a value. After a merge it may have other fields, which then come last."""
    if is_mapping(value) and is_mapping(shape):
        return {name: with_shape(value[name], shape.get(name)) for name in {**shape, **value} if name in value}
    if is_list(value) and is_list(shape) and len(value) == len(shape):
        return list(map(with_shape, value, shape))
    return float(value) if shape == 1 and type(value) is int else value
