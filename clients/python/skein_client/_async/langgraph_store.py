"""
Stores the items of LangGraph's store as memories. `SkeinStore` calls this. `packages/frameworks/langgraph-store.ts`
writes the same memories.
"""

import builtins
import json
import operator
import time
from collections.abc import AsyncIterator, Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from datetime import UTC, datetime
from math import inf
from typing import Any, NamedTuple

from langgraph.store.base import (
    GetOp,
    Item,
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
from .._errors import InvalidArgumentError, NotFoundError, SkeinError, TooLargeError
from .._generated import PAGE_ITEMS, TRANSACT_OPERATIONS, TTL_MS
from .._memory_ids import id_of, labels_of, name_of
from .._remembered_reads import Reader, RememberedReads
from .._scope import HasScope, scope_of
from .._store_values import decode_item, digest_in, encode_item, long_digests, plain, shape_of, with_shape
from .._texts import digest_of, is_well_formed, json_of
from .._values import Value, is_list, is_mapping, omit_none
from .access import AsyncAccess
from .langgraph_index import AsyncItemIndex, Indexed, storable
from .long_values import BARRIER_MS, AsyncLongValues
from .memory import AsyncMemory

MAX_RANKED_BY_NODE = 100
"""Without an index, the node ranks this many matches of a query. The other items follow them."""
MAX_QUERY_CHARACTERS = 4_000
"""The node ranks by this much of a query."""
MAX_SHAPE_CHARACTERS = 20_000
"""The order of an item's fields is kept only if it takes at most this many characters."""
MAX_KEY_LENGTH = 800
"""Of a memory, in UTF-16 code units."""
TTL_SLACK = 1.1
"""An item is stored for this multiple of its time to live, so that most reads need not write to refresh it."""
URGENT_SHARE = 0.5
"""With less than this share of its time to live left, an item is refreshed even if that may raise a conflict."""
ANNOTATION_FIELD = ".skein/annotation"
EMBEDDINGS_FIELD = ".skein/embeddings"

_comparisons: Mapping[str, Callable[[Any, Any], bool]] = {
    "$gt": operator.gt,
    "$gte": operator.ge,
    "$lt": operator.lt,
    "$lte": operator.le,
}
_ABSENT: Any = object()


class _Put(NamedTuple):
    id: str
    ttl_ms: int | None
    texts: Mapping[str, str]
    memory: Mapping[str, Value] | None
    """None for a deletion."""


class _Found(NamedTuple):
    memory: types.Memory
    value: dict[str, Value] | None = None
    """The value of the memory's item, if that has been read."""
    score: float | None = None


class _Annotation(NamedTuple):
    """What a put has said beside the value. It is stored as the memory's annotation, in JSON."""

    shape: Value = None
    fields: Sequence[str] | None = None
    """The paths to embed."""
    ttl: float | None = None
    """In minutes."""
    key: str | None = None
    """The item's key, if it is too long for a memory."""


class AsyncItems(AsyncMemory):
    def __init__(self, space: HasScope, reads: RememberedReads, index: AsyncItemIndex | None) -> None:
        super().__init__(AsyncAccess(scope_of(space)))
        self._reads = reads
        self._index = index
        self._long_values = AsyncLongValues(scope_of(space), "memory/", lambda id: f"long-parts/{id}/", digest_in)

    async def batch(self, ops: Iterable[Op], reader: Reader) -> builtins.list[Result]:
        results: list[Result] = []
        puts: dict[str, PutOp] = {}
        reads: dict[str, types.Memory | None] = {}
        for op in ops:
            validate_op_namespace(op)
            if isinstance(op, PutOp):
                puts[id_of(name_of(op.namespace), _stored_key(op.key))] = op
                results.append(None)
            elif isinstance(op, GetOp):
                results.append(await self._get(op, reads))
            elif isinstance(op, SearchOp):
                results.append(await self._search(op, reads))
            else:
                results.append(await self._namespaces(op))
        if puts:
            prepared = await self._prepare(puts)
            async with self._long_values.writing({put.id: put.texts for put in prepared}):
                for ttl_ms in {put.ttl_ms for put in prepared}:
                    await self._commit([put for put in prepared if put.ttl_ms == ttl_ms], reader)
        # A write cannot be based on a read of its own batch, and is newer than that read.
        for id, memory in reads.items():
            if id not in puts:
                self._remember(reader, id, memory)
        return results

    async def sides_of(self, conflict: types.Conflict) -> dict[str, dict[str, Value] | None]:
        id = conflict.keys[0]
        record = await self._access.get(id, "record", siblings=True) or {"value": {}, "siblings": []}
        stored = {json.dumps([each["path"], each["dot"]]): each["value"] for each in record["siblings"]}
        values: dict[str, dict[str, Value] | None] = {}
        for side in conflict.sides:
            # A side that has only won a race, or made a decision, has nothing to pick.
            if not side.values and side.name != "deletion":
                continue
            picked = record["value"]
            for each in side.to_dict()["values"]:
                value = each.get("value", stored.get(json.dumps([each["path"], each["dot"]]), _ABSENT))
                if is_list(each["path"]) and value is not _ABSENT:
                    picked = _with_field(picked, each["path"], value)
            values[side.name] = None if side.name == "deletion" else await self._decode(id, picked.get("value", {}))
        return values

    async def _get(self, op: GetOp, reads: dict[str, types.Memory | None]) -> Item | None:
        about, key = name_of(op.namespace), _stored_key(op.key)
        memory = await anext(self._peek_list(about, key, True), None)
        found = None if memory is None else await self._load(_Found(memory))
        if found is None:
            reads[id_of(about, key)] = None
            return None
        reads[found.memory.id] = found.memory
        if op.refresh_ttl:
            await self._refresh([found.memory])
        return Item(**_item_fields(found))

    async def _load(self, found: _Found) -> _Found | None:
        """Reads an item's value. If a write has deleted its long parts meanwhile, returns the item as that left it."""
        memory = found.memory
        if found.value is not None:
            return found
        try:
            stored = with_shape(memory.value, _annotation_of(memory).shape)
            return found._replace(value=await self._decode(memory.id, stored))
        except NotFoundError:
            newer = await anext(self._peek_list(memory.about, memory.key, True), None)
            if newer is not None and newer.version == memory.version:
                raise
            return None if newer is None else await self._load(_Found(newer))

    async def _decode(self, id: str, stored: Mapping[str, Value]) -> dict[str, Value]:
        return decode_item(stored, {name: await self._long_values.read(id, name) for name in long_digests(stored)})

    async def _refresh(self, memories: Iterable[types.Memory]) -> None:
        """
        Restarts the time to live of items that have been read. That rewrites their values, which could undo a write
        that this node has not seen, or take a side in a conflict. In those cases it waits until an item is close to
        expiry.
        """
        if due := [memory for memory in memories if _share_left(memory) < 1]:
            with suppress(SkeinError):
                is_current = not (await self._access.request("barrier", timeoutMs=BARRIER_MS))["missing"]
                for memory in due:
                    with suppress(SkeinError):
                        await self._rewrite(memory, is_current)

    async def _rewrite(self, memory: types.Memory, is_current: bool) -> None:
        record = await self._access.get(memory.id, "record")
        # A put since the read may have given the item another time to live.
        if record is None or record["value"].get(ANNOTATION_FIELD) != memory.annotation:
            return
        if (is_current and not record.get("conflicts")) or _share_left(memory) < URGENT_SHARE:
            ttl_ms = _ttl_ms_of(_annotation_of(memory).ttl or 0)
            await self._set(memory.id, record["value"], basedOn=record["version"], ttlMs=ttl_ms)

    async def _set(self, id: str, fields: Mapping[str, Value], **settings: Any) -> None:
        arguments = omit_none(key=id, operation={"type": "record", "op": "set", "fields": fields}, **settings)
        await self._access.send(self._access.scope.write_call("op", allowRaces=True, **arguments))

    async def _search(self, op: SearchOp, reads: dict[str, types.Memory | None]) -> builtins.list[SearchItem]:
        """A query orders the items, and excludes none. Items that it does not rank come last, the newest first."""
        index = self._index if op.query else None
        expected = plain(op.filter or {}, keeps_infinity=True)
        matches: list[_Found] = []
        async for memory in self._candidates(name_of(op.namespace_prefix) or None, op.query):
            found = await self._load(_Found(memory)) if index or expected else _Found(memory)
            if found is not None and (not expected or _matches_fields(found.value, expected)):
                matches.append(found)
            if index is None and len(matches) >= op.offset + op.limit:
                break
        if index and op.query and matches:
            matches = await self._rank(index, op.query, matches)
        page = [found for match in matches[op.offset : op.offset + op.limit] if (found := await self._load(match))]
        reads.update((found.memory.id, found.memory) for found in page)
        if op.refresh_ttl:
            await self._refresh(found.memory for found in page)
        return [SearchItem(**_item_fields(found), score=found.score) for found in page]

    async def _candidates(self, about: str | None, query: str | None) -> AsyncIterator[types.Memory]:
        """Yields every memory about a subject. Without an index, those that the node finds for the query come first."""
        ranked: Sequence[types.Memory] = []
        if query and self._index is None:
            with suppress(TooLargeError):
                words = query[:MAX_QUERY_CHARACTERS].encode(errors="replace").decode()
                ranked = await self._peek_search(words, about, MAX_RANKED_BY_NODE)
        for memory in ranked:
            yield memory
        ids = {memory.id for memory in ranked}
        listing = self._peek_list(about, limit=PAGE_ITEMS, withEmbeddings=True if query and self._index else None)
        others = [memory async for memory in listing if memory.id not in ids]
        for memory in sorted(others, key=lambda memory: -memory.at):
            yield memory

    async def _rank(self, index: AsyncItemIndex, query: str, items: Sequence[_Found]) -> builtins.list[_Found]:
        """Stores the embeddings that it had to compute, such as those of a merged value, for all later searches."""
        indexed = [Indexed(value or {}, _annotation_of(each).fields, each.embeddings or {}) for each, value, _ in items]
        ranked: list[_Found] = []
        for item, before, (score, embeddings) in zip(items, indexed, await index.score(query, indexed), strict=True):
            ranked.append(item._replace(score=score))
            added = {name: each for name, each in storable(embeddings).items() if each != before.stored.get(name)}
            if added:
                ttl_ms = item.memory.expires and max(1, item.memory.expires - time.time_ns() // 1_000_000)
                with suppress(SkeinError):
                    unchanged = {"basedOn": item.memory.version, "local": True, "durability": "memory"}
                    await self._set(item.memory.id, {EMBEDDINGS_FIELD: added}, ttlMs=ttl_ms, **unchanged)
        return sorted(ranked, key=lambda item: inf if item.score is None else -item.score)

    async def _namespaces(self, op: ListNamespacesOp) -> builtins.list[tuple[str, ...]]:
        names = {labels_of(memory.about) async for memory in self._peek_list(limit=PAGE_ITEMS)}
        conditions = op.match_conditions or ()
        found = {name[: op.max_depth] for name in names if all(_is_at(name, condition) for condition in conditions)}
        return sorted(found)[op.offset : op.offset + op.limit]

    async def _prepare(self, puts: Mapping[str, PutOp]) -> Sequence[_Put]:
        """Converts puts into memories."""
        prepared = [_Put(id, None, {}, None) for id, op in puts.items() if op.value is None]
        default_fields = self._index.fields if self._index else None
        items = {
            id: Indexed(plain(op.value), default_fields if op.index is None else op.index or [], {})
            for id, op in puts.items()
            if op.value is not None
        }
        embedded = await self._index.embed([*items.values()]) if self._index else None
        for at, (id, item) in enumerate(items.items()):
            op = puts[id]
            key = _stored_key(op.key)
            stored, texts = encode_item(item.value)
            shape = shape_of(stored)
            annotation = omit_none(
                shape=shape if len(json_of(shape)) <= MAX_SHAPE_CHARACTERS else None,
                fields=item.fields,
                ttl=op.ttl,
                key=None if key == str(op.key) else op.key,
            )
            memory = {"about": name_of(op.namespace), "key": key, "value": stored, "annotation": json_of(annotation)}
            if embedded and (embeddings := storable(embedded[at])):
                memory["embeddings"] = embeddings
            prepared.append(_Put(id, None if op.ttl is None else _ttl_ms_of(op.ttl), texts, memory))
        return prepared

    async def _commit(self, puts: Sequence[_Put], reader: Reader) -> None:
        """Writes puts with the same time to live, in as few transactions as they fit into."""
        try:
            if len(puts) <= TRANSACT_OPERATIONS:
                return await self._change(puts, reader)
        except TooLargeError:
            if len(puts) == 1:
                raise
        await self._commit(puts[: len(puts) // 2], reader)
        await self._commit(puts[len(puts) // 2 :], reader)

    async def _change(self, puts: Sequence[_Put], reader: Reader) -> None:
        memories = [put.memory for put in puts if put.memory is not None]
        removed = [put.id for put in puts if put.memory is None]
        try:
            await self.change({"memories": memories, "remove": removed}, puts[0].ttl_ms, reader)
        except InvalidArgumentError as error:
            # A node that does not know annotations rejects the request. It still stores the values.
            if ".annotation is not a known field" not in error.message:
                raise
            memories = [{name: memory[name] for name in ("about", "key", "value")} for memory in memories]
            await self.change({"memories": memories, "remove": removed}, puts[0].ttl_ms, reader)


def _stored_key(key: object) -> str:
    """Returns the key of an item's memory."""
    text = str(key)
    fits = is_well_formed(text) and len(text.encode("utf-16-le")) <= 2 * MAX_KEY_LENGTH
    return text if fits else f"#{digest_of(json_of(text))}"


def _ttl_ms_of(minutes: float) -> int:
    return max(1, round(min(TTL_MS, minutes * 60_000 * TTL_SLACK)))


def _share_left(memory: types.Memory) -> float:
    """Returns the share of an item's time to live that is left."""
    ttl = _annotation_of(memory).ttl
    return inf if ttl is None else ((memory.expires or inf) - time.time() * 1000) / (ttl * 60_000)


def _annotation_of(memory: types.Memory) -> _Annotation:
    """Any client can write an annotation, so this omits what it does not understand."""
    try:
        parsed = json.loads(memory.annotation or "{}")
    except ValueError, RecursionError:
        return _Annotation()
    if not is_mapping(parsed):
        return _Annotation()
    fields, ttl, key = parsed.get("fields"), parsed.get("ttl"), parsed.get("key")
    return _Annotation(
        parsed.get("shape"),
        [path for path in fields if isinstance(path, str)] if is_list(fields) else None,
        ttl if isinstance(ttl, (int, float)) and ttl > 0 else None,
        key if isinstance(key, str) else None,
    )


def _item_fields(found: _Found) -> dict[str, Any]:
    memory = found.memory
    return {
        "namespace": labels_of(memory.about),
        "key": _annotation_of(memory).key or memory.key,
        "value": found.value,
        "created_at": datetime.fromtimestamp(memory.created_at / 1000, UTC),
        "updated_at": datetime.fromtimestamp(memory.at / 1000, UTC),
    }


def _with_field(whole: Value, path: Sequence[str], value: Value) -> Value:
    if not path:
        return value
    fields: Mapping[str, Value] = whole if is_mapping(whole) else {}
    return {**fields, path[0]: _with_field(fields.get(path[0]), path[1:], value)}


def _part(value: Any, name: str) -> Any:
    """Looks up a field. Dots in `name` descend into nested values."""
    if not is_mapping(value):
        return _ABSENT
    first, dot, rest = name.partition(".")
    return _part(value.get(first), rest) if dot and name not in value else value.get(name, _ABSENT)


def _matches_fields(value: Any, expected: Mapping[str, Any]) -> bool:
    return is_mapping(value) and all(_matches(_part(value, name), part) for name, part in expected.items())


def _matches(value: Any, expected: Any) -> bool:
    if not is_mapping(expected):
        return _satisfies(value, "$eq", expected)
    if not any(name.startswith("$") for name in expected):
        return _matches_fields(value, expected)
    return all(_satisfies(value, name, operand) for name, operand in expected.items())


def _satisfies(value: Any, name: str, operand: Any) -> bool:
    """As in SQL, an absent field satisfies no comparison, and strings are compared as strings."""
    if name == "$eq":
        return bool(operand == (None if value is _ABSENT else value))
    if name == "$ne":
        return value is not _ABSENT and bool(value != operand)
    if name not in _comparisons:
        raise ValueError(f"unknown filter operator {name}: use one of $eq, $ne, {', '.join(_comparisons)}")
    with suppress(TypeError, ValueError, OverflowError):
        if isinstance(value, str) != isinstance(operand, str):
            value, operand = float(value), float(operand)
        return _comparisons[name](value, operand)
    return False


def _is_at(namespace: tuple[str, ...], condition: MatchCondition) -> bool:
    path = condition.path
    start = 0 if condition.match_type == "prefix" else max(0, len(namespace) - len(path))
    part = namespace[start : start + len(path)]
    return len(part) == len(path) and all(label in ("*", name) for label, name in zip(path, part, strict=True))
