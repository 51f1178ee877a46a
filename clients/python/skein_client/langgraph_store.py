"""
LangGraph's store, backed by the memory that all agents share. An item is a keyed memory whose subject is the namespace,
so a search also finds facts from agents that do not use LangGraph.
"""

from __future__ import annotations

import operator
import re
from collections.abc import Callable, Iterable, Iterator, Mapping
from datetime import datetime, timezone
from itertools import islice
from typing import TYPE_CHECKING, Any

from langgraph.store.base import (
    BaseStore,
    GetOp,
    ListNamespacesOp,
    MatchCondition,
    Op,
    PutOp,
    Result,
    SearchItem,
    SearchOp,
    validate_op_namespace,
)

from .asynchronous import awaited

if TYPE_CHECKING:
    from .client import Space
    from .memory import MemoryRecord

MAX_SEARCH_RESULTS = 1_000
"""Maximum results of one search on the node. The filter is applied to these results."""

_operators: Mapping[str, Callable[[Any, Any], bool]] = {
    "$eq": operator.eq,
    "$ne": operator.ne,
    "$gt": lambda value, expected: float(value) > float(expected),
    "$gte": lambda value, expected: float(value) >= float(expected),
    "$lt": lambda value, expected: float(value) < float(expected),
    "$lte": lambda value, expected: float(value) <= float(expected),
}


class SkeinStore(BaseStore):
    def __init__(self, space: Space) -> None:
        self._memory = space.memory

    def batch(self, ops: Iterable[Op]) -> list[Result]:
        """Reads see the state before the batch. Writes are applied atomically, and an item's last write wins."""
        results: list[Result] = []
        puts: dict[tuple[str, str], PutOp] = {}
        for op in ops:
            validate_op_namespace(op)
            if isinstance(op, PutOp):
                puts[_name_of(op.namespace), op.key] = op
                results.append(None)
            elif isinstance(op, GetOp):
                results.append(next(self._items(_name_of(op.namespace), op.key), None))
            else:
                results.append(self._search(op) if isinstance(op, SearchOp) else self._namespaces(op))
        if puts:
            memories = [
                {"about": about, "key": key, "value": op.value}
                for (about, key), op in puts.items()
                if op.value is not None
            ]
            removed = [
                memory["id"]
                for (about, key), op in puts.items()
                if op.value is None
                for memory in self._memory.list(about, key=key, exact=True)
            ]
            self._memory.change({"memories": memories, "remove": removed})
        return results

    abatch = awaited(batch)

    def _items(self, about: str, key: str) -> Iterator[SearchItem]:
        return map(_item_of, self._memory.list(about, key=key, exact=True))

    def _search(self, op: SearchOp) -> list[SearchItem]:
        about = _name_of(op.namespace_prefix) if op.namespace_prefix else None
        found = (
            self._memory.search(op.query, about=about, limit=MAX_SEARCH_RESULTS)
            if op.query
            else self._memory.list(about)
        )
        matching = (memory for memory in found if _matches_filter(memory["value"], op.filter or {}))
        return [_item_of(memory) for memory in islice(matching, op.offset, op.offset + op.limit)]

    def _namespaces(self, op: ListNamespacesOp) -> list[tuple[str, ...]]:
        names = {_labels_of(memory["about"]) for memory in self._memory.list()}
        conditions = op.match_conditions or ()
        found = {name[: op.max_depth] for name in names if all(_is_at(name, condition) for condition in conditions)}
        return sorted(found)[op.offset : op.offset + op.limit]


def _name_of(labels: tuple[str, ...]) -> str:
    """Encodes `("a", "b/c")` as `a/b%2Fc`. A literal `%2F` in a label is escaped with one more `25`."""
    return "/".join(re.sub(r"%((?:25)*)2F", r"%25\g<1>2F", label).replace("/", "%2F") for label in labels)


def _labels_of(name: str) -> tuple[str, ...]:
    def decoded(found: re.Match[str]) -> str:
        return f"%{found[1][2:]}2F" if found[1] else "/"

    return tuple(re.sub(r"%((?:25)*)2F", decoded, label) for label in name.split("/"))


def _item_of(memory: MemoryRecord) -> SearchItem:
    created, updated = (datetime.fromtimestamp(memory[at] / 1000, timezone.utc) for at in ("createdAt", "at"))
    return SearchItem(
        _labels_of(memory["about"]), memory["key"], memory["value"], created, updated, memory.get("score")
    )


def _part(value: Any, name: str) -> Any:
    """Looks up a field. Dots in `name` descend into nested values."""
    if not isinstance(value, Mapping) or name in value:
        return value.get(name) if isinstance(value, Mapping) else None
    first, dot, rest = name.partition(".")
    return _part(value.get(first), rest) if dot else None


def _matches_filter(value: Any, expected: Any) -> bool:
    if not isinstance(expected, Mapping):
        return bool(value == expected)
    if not any(name.startswith("$") for name in expected):
        return isinstance(value, Mapping) and all(
            _matches_filter(_part(value, name), part) for name, part in expected.items()
        )
    unknown = expected.keys() - _operators.keys()
    if unknown:
        raise ValueError(f"unknown filter operator {min(unknown)}: use one of {', '.join(_operators)}")
    return all(_operators[name](value, operand) for name, operand in expected.items())


def _is_at(namespace: tuple[str, ...], condition: MatchCondition) -> bool:
    path = condition.path
    part = namespace[: len(path)] if condition.match_type == "prefix" else namespace[-len(path) :]
    return len(part) == len(path) and all(label in ("*", name) for label, name in zip(path, part, strict=True))
