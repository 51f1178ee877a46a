"""Gives the responses of a node typed attributes."""

import re
from collections.abc import Callable
from functools import cache
from types import UnionType
from typing import TYPE_CHECKING, Any, Union, get_args, get_origin, get_type_hints

from ._guidance import Opaque

_Convert = Callable[[Any], Any]


class View(Opaque):
    """
    A response whose fields are attributes in snake case. One that the node has omitted is None.

    It is true, so that `if` tells it from None. `to_dict()` also has the fields of a newer node.
    """

    def __init__(self, fields: dict[str, Any]) -> None:
        self._fields = fields

    def to_dict(self) -> dict[str, Any]:
        """Returns the fields under the names of the HTTP API."""
        return {name: field.to_dict() if isinstance(field, View) else field for name, field in self._fields.items()}

    def _advice(self) -> str:
        return f"use one of its attributes ({', '.join(_attributes_of(self))})"

    def __bool__(self) -> bool:
        return True

    def __eq__(self, other: object) -> bool:
        return self._fields == other._fields if isinstance(other, View) else super().__eq__(other)

    def __repr__(self) -> str:
        attributes = _attributes_of(self).items()
        shown = (f"{name}={getattr(self, name)!r}" for name, (field, _) in attributes if field in self._fields)
        return f"{type(self).__name__}({', '.join(shown)})"

    def __dir__(self) -> list[str]:
        return [*super().__dir__(), *_attributes_of(self)]

    # Type checkers would accept any attribute if they saw these methods.
    if not TYPE_CHECKING:

        def __getitem__(self, name):
            raise self._misuse("is not subscriptable")

        def __getattr__(self, name):
            attribute = _attributes_of(self).get(name)
            if attribute is None:
                return super().__getattr__(name)
            field, convert = attribute
            value = self._fields.get(field)
            return value if value is None or convert is None else convert(value)


class Outcome(View):
    """A response that `if` could be expected to ask a question, such as whether a check has passed. That raises."""

    def __bool__(self) -> bool:
        return Opaque.__bool__(self)


def _attributes_of(view: object) -> dict[str, tuple[str, _Convert | None]]:
    view_class: type = type(view)
    return _attributes_of_class(view_class)


@cache
def _attributes_of_class(view: type) -> dict[str, tuple[str, _Convert | None]]:
    """Returns, for each annotated attribute, the name of its field and what makes views of the field's content."""
    return {
        name: (re.sub(r"_(.?)", lambda match: match[1].upper(), name), _converter_of(hint))
        for name, hint in get_type_hints(view).items()
    }


def _converter_of(hint: Any) -> _Convert | None:
    origin, arguments = get_origin(hint), get_args(hint)
    if origin is None:
        return hint if isinstance(hint, type) and issubclass(hint, View) else None
    if origin in (Union, UnionType):
        return _converter_of(arguments[0])
    convert = _converter_of(arguments[-1]) if origin in (list, dict) else None
    if convert is None:
        return None
    if origin is list:
        return lambda items: [convert(item) for item in items]
    return lambda items: {key: convert(item) for key, item in items.items()}
