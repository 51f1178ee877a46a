"""Stores the items of LangGraph's store as memories. `SkeinStore` calls this."""

from __future__ import annotations

import builtins
import operator
from collections.abc import Callable, Iterable, Mapping
from datetime import datetime, timezone
from typing import Any

from langgraph.store.base import (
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

from .. import types
from .._memory_ids import id_of, labels_of, name_of
from .._remembered_reads import Reader, RememberedReads
from .._scope import HasScope, scope_of
from .._values import is_mapping
from .access import AsyncAccess
from .memory import AsyncMemory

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


class AsyncItems(AsyncMemory):
    def __init__(self, space: HasScope, reads: RememberedReads) -> None:
        super().__init__(AsyncAccess(scope_of(space)))
        self._reads = reads

    async def batch(self, ops: Iterable[Op], reader: Reader) -> builtins.list[Result]:
        results: list[Result] = []
        puts: dict[str, PutOp] = {}
        reads: dict[str, types.Memory | None] = {}
        for op in ops:
            validate_op_namespace(op)
            if isinstance(op, PutOp):
                puts[id_of(name_of(op.namespace), op.key)] = op
                results.append(None)
            elif isinstance(op, GetOp):
                about = name_of(op.namespace)
                memory = reads[id_of(about, op.key)] = await anext(self._peek_list(about, op.key, True), None)
                results.append(None if memory is None else _item_of(memory))
            elif isinstance(op, SearchOp):
                page = await self._search(op)
                reads.update({found.id: found for found in page})
                results.append([_item_of(found) for found in page])
            else:
                results.append(await self._namespaces(op))
        if puts:
            memories = [
                {"about": name_of(op.namespace), "key": op.key, "value": op.value}
                for op in puts.values()
                if op.value is not None
            ]
            removed = [id for id, op in puts.items() if op.value is None]
            await self.change({"memories": memories, "remove": removed}, reader=reader)
        # A write cannot be based on a read of its own batch, and is newer than that read.
        for id, memory in reads.items():
            if id not in puts:
                self._remember(reader, id, memory)
        return results

    async def _search(self, op: SearchOp) -> builtins.list[types.Memory]:
        about = name_of(op.namespace_prefix) if op.namespace_prefix else None
        expected, end = op.filter or {}, op.offset + op.limit
        if op.query:
            found = await self._peek_search(op.query, about, MAX_SEARCH_RESULTS)
            return [memory for memory in found if _matches_filter(memory.value, expected)][op.offset : end]
        matching: list[types.Memory] = []
        async for memory in self._peek_list(about):
            if _matches_filter(memory.value, expected):
                matching.append(memory)
            if len(matching) >= end:
                break
        return matching[op.offset : end]

    async def _namespaces(self, op: ListNamespacesOp) -> builtins.list[tuple[str, ...]]:
        names = {labels_of(memory.about) async for memory in self._peek_list()}
        conditions = op.match_conditions or ()
        found = {name[: op.max_depth] for name in names if all(_is_at(name, condition) for condition in conditions)}
        return sorted(found)[op.offset : op.offset + op.limit]


def _item_of(memory: types.Memory) -> SearchItem:
    created, updated = (datetime.fromtimestamp(ms / 1000, timezone.utc) for ms in (memory.created_at, memory.at))
    return SearchItem(labels_of(memory.about), memory.key, memory.value, created, updated, memory.score)


def _part(value: Any, name: str) -> Any:
    """Looks up a field. Dots in `name` descend into nested values."""
    if not is_mapping(value) or name in value:
        return value.get(name) if is_mapping(value) else None
    first, dot, rest = name.partition(".")
    return _part(value.get(first), rest) if dot else None


def _matches_filter(value: Any, expected: Any) -> bool:
    if not is_mapping(expected):
        return bool(value == expected)
    if not any(name.startswith("$") for name in expected):
        return is_mapping(value) and all(_matches_filter(_part(value, name), part) for name, part in expected.items())
    unknown = expected.keys() - _operators.keys()
    if unknown:
        raise ValueError(f"unknown filter operator {min(unknown)}: use one of {', '.join(_operators)}")
    return all(_operators[name](value, operand) for name, operand in expected.items())


def _is_at(namespace: tuple[str, ...], condition: MatchCondition) -> bool:
    path = condition.path
    part = namespace[: len(path)] if condition.match_type == "prefix" else namespace[-len(path) :]
    return len(part) == len(path) and all(label in ("*", name) for label, name in zip(path, part, strict=True))
