"""The JSON form of values, which may contain `bytes`. `src/base/encoding/json.ts` has the same rules."""

from __future__ import annotations

import json
import re
from base64 import b64decode, b64encode
from typing import Any

_BYTES_TAG = "$base64"
_TAG = re.compile(r"\$+base64")


def dumps(value: Any) -> str:
    return json.dumps(_json_of(value), allow_nan=False)


def loads(text: str | bytes) -> Any:
    return json.loads(text, object_hook=_from_json)


def _json_of(value: Any) -> Any:
    if isinstance(value, (bytes, bytearray, memoryview)):
        return {_BYTES_TAG: b64encode(value).decode()}
    if isinstance(value, (list, tuple)):
        return [_json_of(item) for item in value]
    if not isinstance(value, dict):
        return value
    tag = _tag_of(value)
    if tag is not None:
        return {f"${tag}": _json_of(value[tag])}
    return {name: _json_of(field) for name, field in value.items()}


def _from_json(fields: dict[str, Any]) -> Any:
    tag = _tag_of(fields)
    if tag is None:
        return fields
    if tag != _BYTES_TAG:
        return {tag[1:]: fields[tag]}
    try:
        return b64decode(fields[tag], validate=True)
    except (TypeError, ValueError):
        # A node that does not know the form of bytes sends any object as it is stored.
        return fields


def _tag_of(fields: dict[Any, Any]) -> str | None:
    """Returns the name of the only field, if that is `base64` after one or more `$`."""
    name = next(iter(fields)) if len(fields) == 1 else None
    return name if isinstance(name, str) and _TAG.fullmatch(name) else None
