"""
Derives the JSON Schema that nodes enforce from a Pydantic model, as `src/open/derive-json-schema.ts` does from zod.
Only this module imports Pydantic.
"""

import re
from collections.abc import Mapping, Sequence
from typing import Any

from pydantic import TypeAdapter, ValidationError

from ._values import MAX_INTEGER, Value, dumps, is_list, is_mapping, loads

Issue = tuple[list[str], str]
"""A path, and what is wrong there."""

_COPIED = frozenset(
    "type const enum minimum maximum exclusiveMinimum exclusiveMaximum multipleOf minLength maxLength minItems "
    "maxItems $ref".split()
)
_NOT_DERIVED = frozenset(
    "not if patternProperties dependentRequired dependentSchemas minProperties maxProperties uniqueItems "
    "contains".split()
)
"""Keywords that assert something that nodes do not check. Any other unknown keyword is metadata."""
_UNSUPPORTED_PATTERN = re.compile(r"\(\?(?!:)|\\[bBpPAZzk1-9]|\[:")
"""Flags, lookaround, named groups, anchors other than ^ and $, Unicode and POSIX classes, and backreferences."""


class Schema:
    """A model, or any other type that Pydantic validates."""

    def __init__(self, model: Any) -> None:
        self._adapter: TypeAdapter[Any] = TypeAdapter(model)
        self.omitted: dict[str, None] = {}
        """The checks that the JSON Schema lacks."""
        self.json_schema = self._convert(self._adapter.json_schema(), [])
        if _has_validator(self._adapter.core_schema):
            self.omitted["its validators"] = None

    def issues(self, value: Value, is_partial: bool = False) -> list[Issue]:
        """`set` merges objects with those that a record has, so then only the issues of its other values count."""
        text = dumps(value)
        try:
            self._adapter.validate_json(text)
        except ValidationError as error:
            issues = [([str(name) for name in each["loc"]], each["msg"]) for each in error.errors()]
            return [issue for issue in issues if not is_partial or _is_written_whole(loads(text), issue[0])]
        except KeyError:
            # A validator has looked for a field that this write leaves as it is.
            if not is_partial:
                raise
        return []

    def _convert(self, source: Any, path: Sequence[str]) -> Any:
        if not is_mapping(source):
            return source
        result: dict[str, Any] = {}
        for keyword, value in source.items():
            if keyword in _COPIED or (keyword, value) == ("format", "uri"):
                result[keyword] = value
            elif keyword == "required":
                result[keyword] = sorted(value)
            elif keyword in ("properties", "$defs"):
                result[keyword] = {name: self._convert(each, [*path, name]) for name, each in value.items()}
            elif keyword in ("items", "additionalProperties", "propertyNames"):
                result[keyword] = self._convert(value, [*path, "*"])
            elif keyword in ("prefixItems", "allOf", "anyOf", "oneOf"):
                # Without their omitted checks, the branches of `oneOf` may overlap.
                result["anyOf" if keyword == "oneOf" else keyword] = [self._convert(each, path) for each in value]
            elif keyword == "pattern" and not _UNSUPPORTED_PATTERN.search(value):
                result[keyword] = value
            elif keyword in ("pattern", "format") or keyword in _NOT_DERIVED:
                check = f"the format {value}" if keyword == "format" else f"the keyword {keyword}"
                self.omitted[f"{check} of {'.'.join(path)}" if path else check] = None
        if "patternProperties" in source:
            result.pop("additionalProperties", None)
        elif "properties" in source:
            # A model has no other fields, unless it says so with `extra="allow"`.
            result.setdefault("additionalProperties", False)
        return _as_zod_spells_it(result)


def _as_zod_spells_it(schema: dict[str, Any]) -> dict[str, Any]:
    """Nodes compare schemas by their digest, so another spelling would count as a change of the definition."""
    branches = schema.get("anyOf", ())
    types = [each["type"] for each in branches if is_mapping(each) and list(each) == ["type"]]
    if "type" not in schema and len({each for each in types if isinstance(each, str)}) == len(branches) > 0:
        del schema["anyOf"]
        schema["type"] = types
    if schema.get("type") == "integer":
        if "exclusiveMinimum" not in schema:
            schema.setdefault("minimum", -MAX_INTEGER)
        if "exclusiveMaximum" not in schema:
            schema.setdefault("maximum", MAX_INTEGER)
    return schema


def _has_validator(core_schema: object) -> bool:
    if is_list(core_schema):
        return any(map(_has_validator, core_schema))
    if not is_mapping(core_schema):
        return False
    parts = [part for name, part in core_schema.items() if name not in ("serialization", "metadata", "default")]
    kind = core_schema.get("type")
    return (isinstance(kind, str) and kind.startswith("function-")) or _has_validator(parts)


def _is_written_whole(fields: Mapping[str, Value], path: Sequence[str]) -> bool:
    if not path or path[0] not in fields:
        return False
    field = fields[path[0]]
    return not is_mapping(field) or _is_written_whole(field, path[1:])
