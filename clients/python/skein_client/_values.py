"""The JSON form of values, which may contain `bytes`. `src/base/encoding/json.ts` has the same rules."""

import json
import re
from base64 import b64decode, b64encode
from collections.abc import Awaitable, Iterable, Iterator, Mapping
from dataclasses import dataclass
from datetime import date, time
from math import isfinite
from typing import Any, Protocol, TypeGuard, cast, runtime_checkable

from ._errors import SkeinError, error_of, invalid
from ._generated import VALUE_BYTES, VALUE_DEPTH

type Value = Any
"""JSON data: None, booleans, finite numbers, strings, lists and dictionaries. It may contain `bytes` too."""

_BYTES_TAG = "$base64"
_TAG = re.compile(r"\$+base64")
MAX_INTEGER = 2**53 - 1
_LONG_NUMBER = b"0" * len(str(MAX_INTEGER))
_DIGITS_TO_ZERO = bytes.maketrans(b"123456789", b"0" * 9)
"""Finds a long number much faster than a regular expression does."""
_ENVELOPE_DEPTH = 4
"""The levels of a request above the values in it."""
_encode = json.JSONEncoder(ensure_ascii=False, check_circular=False, separators=(",", ":")).encode


@runtime_checkable
class Model(Protocol):
    """An instance of a Pydantic model. It is stored as its JSON."""

    def model_dump(self, *, mode: Any, by_alias: Any, round_trip: Any) -> Any: ...


@dataclass(frozen=True)
class JsonForm:
    """A result of `json_of`, which must not be converted again."""

    value: Any


def is_mapping(value: object) -> TypeGuard[Mapping[Any, Any]]:
    return isinstance(value, (dict, Mapping))


def is_list(value: object) -> TypeGuard[list[Any] | tuple[Any, ...]]:
    return isinstance(value, (list, tuple))


def omit_none(**fields: Any) -> dict[str, Any]:
    """Returns the fields that are not None."""
    return {name: value for name, value in fields.items() if value is not None}


def dumps(value: Value) -> bytes:
    """Encodes a value. Raises `invalid_argument` for one that would not be read back as it is."""
    try:
        return _encode(json_of(value)).encode()
    except UnicodeEncodeError:
        raise invalid("a string contains a lone surrogate") from None


def loads(text: bytes) -> Any:
    return json.loads(
        text.decode(),
        object_hook=from_json if b'$base64"' in text else None,
        parse_int=_parse_number if _LONG_NUMBER in text.translate(_DIGITS_TO_ZERO) else None,
    )


def _parse_number(digits: str) -> int | float:
    """A node writes a float below 1e21 without an exponent, and its last digits are then not those of the value."""
    return float(digits) if abs(number := int(digits)) > MAX_INTEGER else number


def json_of(value: Value) -> Any:
    """Returns the JSON form of a value. It shares nothing with the value that the caller could change."""
    path: list[object] = []
    try:
        return _json_of(value, VALUE_DEPTH + _ENVELOPE_DEPTH, path)
    except SkeinError as error:
        where = ".".join(map(str, reversed(path)))
        raise error_of(error.code, f"{where}: {error}" if where else error.message, error.details) from None


def _json_of(value: Any, levels_left: int, path: list[object]) -> Any:
    """A failure leaves its position in `path`, innermost name first."""
    if value is None or isinstance(value, (str, bool)):
        return value
    if isinstance(value, int):
        if abs(value) > MAX_INTEGER:
            raise invalid("an integer must be at most 2**53 - 1 in size: store a larger one as a string")
        return value
    if isinstance(value, float):
        if not isfinite(value):
            raise invalid(f"{value} cannot be stored; use a finite number")
        return value
    if levels_left == 0:
        raise error_of("too_large", f"values must be nested at most {VALUE_DEPTH} levels deep", {"limit": VALUE_DEPTH})
    if is_list(value):
        return list(_parts_of(enumerate(value), levels_left, path).values())
    if is_mapping(value):
        for name in value:
            if not isinstance(name, str):
                raise invalid(f"the name of a field must be a string, not {name!r}")
        fields = _parts_of(value.items(), levels_left, path)
        tag = _tag_of(fields)
        return fields if tag is None else {f"${tag}": fields[tag]}
    if isinstance(value, JsonForm):
        return value.value
    if isinstance(value, (bytes, bytearray)):
        return {_BYTES_TAG: b64encode(value).decode()}
    if isinstance(value, Model):
        return _json_of(stored_form(value), levels_left - 1, path)
    raise invalid(f"a value of type {type(value).__name__} cannot be stored; {_advice_for(value)}")


def _advice_for(value: object) -> str:
    """No value is converted silently, because it would be read back as another type."""
    if isinstance(value, (date, time)):
        return "send its isoformat()"
    if isinstance(value, (set, frozenset)):
        return "send a list"
    if isinstance(value, Awaitable):
        return "await it first"
    return "send JSON data or bytes"


def _parts_of(parts: Iterable[tuple[Any, Any]], levels_left: int, path: list[object]) -> dict[Any, Any]:
    converted: dict[Any, Any] = {}
    for name, part in parts:
        try:
            converted[name] = _json_of(part, levels_left - 1, path)
        except SkeinError:
            path.append(name)
            raise
    return converted


def dump_model(model: Model) -> Any:
    """Omits computed fields, which the model's schema does not have."""
    return model.model_dump(mode="json", by_alias=True, round_trip=True)


def stored_form(model: Model, absent: object = None) -> Any:
    """
    Dumps a model without the fields whose value and default are both None. That is how Pydantic spells an optional
    field, for which the schema of another language may not allow null. Outside lists, `absent` marks them if given.
    """
    dumped = dump_model(model)
    _drop_absent(model, dumped, absent)
    return dumped


def _drop_absent(source: object, dumped: Any, absent: object) -> None:
    if getattr(source, "__pydantic_root_model__", False):
        _drop_absent(vars(source)["root"], dumped, absent)
    elif is_list(source) and is_list(dumped):
        for item, dumped_item in zip(source, dumped, strict=False):
            _drop_absent(item, dumped_item, None)
    elif is_mapping(source) and is_mapping(dumped):
        for item, dumped_item in zip(source.values(), dumped.values(), strict=False):
            _drop_absent(item, dumped_item, absent)
    elif isinstance(dumped, dict):
        fields = cast("dict[str, Any]", dumped)
        for name, field in getattr(type(source), "model_fields", {}).items():
            if (key := field.serialization_alias or name) not in fields:
                continue
            if fields[key] is not None or field.default is not None:
                _drop_absent(getattr(source, name), fields[key], absent)
            elif absent is None:
                del fields[key]
            else:
                fields[key] = absent


def tagged(value: Value) -> Any:
    """Returns the JSON form of a value without checking it, for JSON that a node does not parse."""
    if isinstance(value, bytes):
        return {_BYTES_TAG: b64encode(value).decode()}
    if is_list(value):
        return [tagged(item) for item in value]
    if not is_mapping(value):
        return value
    fields = {name: tagged(part) for name, part in value.items()}
    tag = _tag_of(fields)
    return fields if tag is None else {f"${tag}": fields[tag]}


def from_json(fields: dict[str, Any]) -> Any:
    tag = _tag_of(fields)
    if tag is None:
        return fields
    if tag != _BYTES_TAG:
        return {tag[1:]: fields[tag]}
    try:
        return b64decode(fields[tag], validate=True)
    except TypeError, ValueError:
        # A node that does not know the form of bytes sends any object as it is stored.
        return fields


def _tag_of(fields: dict[str, Any]) -> str | None:
    """Returns the name of the only field, if that is `base64` after one or more `$`."""
    name = next(iter(fields)) if len(fields) == 1 else None
    return name if name is not None and _TAG.fullmatch(name) else None


def check_size(name: str, value: Value) -> None:
    """Raises `too_large` for a value that a node could not store in one piece."""
    if (size := min_size(value)) > VALUE_BYTES:
        advice = "cut it into smaller parts and append each to a log, or store it elsewhere and write its address"
        message = f"{name}: a value must have at most {VALUE_BYTES} bytes, not {size}: {advice}"
        raise error_of("too_large", message, {"key": name, "limit": VALUE_BYTES})


def leaves(value: Value) -> Iterator[Value]:
    """Yields the values that a record stores for these fields."""
    if is_mapping(value):
        for field in value.values():
            yield from leaves(field)
    else:
        yield value


def min_size(value: Value) -> int:
    """Returns a lower bound of the bytes that a node needs to store a value."""
    if isinstance(value, str):
        return 1 + (len(value) if value.isascii() else len(value.encode(errors="replace")))
    if isinstance(value, (bytes, bytearray)):
        return 1 + len(value)
    if isinstance(value, float):
        return 1 if value.is_integer() else 5
    if is_list(value):
        return 1 + sum(map(min_size, value))
    if is_mapping(value):
        return 1 + sum(map(min_size, value.keys())) + sum(map(min_size, value.values()))
    return 1
