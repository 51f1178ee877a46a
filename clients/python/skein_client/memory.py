"""Memory that all agents share, regardless of their framework."""

from __future__ import annotations

import builtins
import re
from base64 import urlsafe_b64encode
from collections.abc import Iterable, Iterator, Mapping, Sequence
from hashlib import sha256
from itertools import islice
from typing import Any, TypedDict
from uuid import uuid4

from .http import JSON, Request, omit_none, path
from .nodes import Nodes
from .remembered_reads import SOLE_READER, Read, Reader, RememberedReads
from .values import dumps, loads

FACTS_PER_TRANSACTION = 200
"""Maximum facts per transaction. At 4,000 bytes each, it stays below `limits.deltaBytes`."""

_MAX_LABEL_BYTES = 80
"""A longer label is replaced by its digest in an id."""


class _AddedMemory(TypedDict):
    id: str
    isNew: bool
    """False if the memory already existed."""


class AddedMemory(_AddedMemory, total=False):
    isFound: bool
    """False if searches do not find the memory, because this writer's share of the node's index is full."""


class Rival(TypedDict):
    """A memory that may contradict another. `conflict` is the id of the open conflict between the two."""

    conflict: str
    id: str
    about: str
    text: str
    by: str
    at: int


class _MemoryRecord(TypedDict):
    id: str
    about: str
    key: str
    value: dict[str, Any]
    by: str
    at: int
    createdAt: int


class MemoryRecord(_MemoryRecord, total=False):
    """A memory. `value` is `{"text": ...}` for a fact. A search adds a `score`."""

    reason: str
    replaces: str
    disputedBy: list[Rival]
    score: float
    version: str


class Memory:
    """
    The memory of a space. The object remembers what it has read, and bases its next `set` or `remove` of a value on
    that. Give each concurrent agent its own.
    """

    def __init__(self, nodes: Nodes, space: str) -> None:
        self._nodes = nodes
        self._space = space
        self._path = path("memory", space)
        self._reads = RememberedReads()

    def add(
        self,
        text: str,
        *,
        about: str,
        to: str | None = None,
        replaces: str | None = None,
        reason: str | None = None,
        ttl_ms: int | None = None,
    ) -> AddedMemory:
        """
        Adds a fact about a subject, such as `customers/bob`. Identical facts are one memory, whichever agent adds them.
        `to` names another subject that the text relates to this one, and `replaces` the memory that it corrects.
        """
        return self._write(omit_none(about=about, text=text, to=to, replaces=replaces), reason, ttl_ms)

    def add_all(
        self, memories: Iterable[Mapping[str, JSON]], *, reason: str | None = None, ttl_ms: int | None = None
    ) -> Sequence[AddedMemory]:
        """Adds any number of facts, such as `{"about": "customers/bob", "text": "prefers letters"}`."""
        added: builtins.list[AddedMemory] = []
        rest = iter(memories)
        while batch := [*islice(rest, FACTS_PER_TRANSACTION)]:
            added += self.change(omit_none(memories=batch, reason=reason), ttl_ms)["memories"]
        return added

    def set(
        self, about: str, key: str, value: Mapping[str, JSON], *, reason: str | None = None, ttl_ms: int | None = None
    ) -> AddedMemory:
        """
        Stores a value under a key. After a read of it, only the fields that differ from the read are written, and a
        field that another writer has changed since is a conflict.
        """
        return self._write({"about": about, "key": key, "value": value}, reason, ttl_ms)

    def search(self, query: str, *, about: str | None = None, limit: int = 10) -> Sequence[MemoryRecord]:
        """Returns the memories that best match `query`. `about` limits the search to a subject and its descendants."""
        memories = self._peek_search(query, about, limit)
        for memory in memories:
            self._remember(SOLE_READER, memory["id"], memory)
        return memories

    def _peek_search(self, query: str, about: str | None, limit: int) -> Sequence[MemoryRecord]:
        body = omit_none(query=query, about=about, limit=limit)
        response = self._nodes.execute(Request("POST", self._path + "/search", body, space=self._space))
        memories: Sequence[MemoryRecord] = response["memories"]
        return memories

    def list(self, about: str | None = None, *, key: str | None = None, exact: bool = False) -> Iterator[MemoryRecord]:
        """Yields all memories, grouped by subject. With `exact`, descendants of `about` are excluded."""
        absent = None if about is None or key is None else id_of(about, key)
        for memory in self._peek_list(about, key, exact):
            absent = None if memory["id"] == absent else absent
            self._remember(SOLE_READER, memory["id"], memory)
            yield memory
        if absent is not None:
            self._remember(SOLE_READER, absent, None)

    def _peek_list(
        self, about: str | None = None, key: str | None = None, exact: bool = False
    ) -> Iterator[MemoryRecord]:
        query = omit_none(about=about, key=key, isExact="true" if exact else None)
        return self._nodes.pages(self._space, self._path, "memories", query)

    def _remember(self, reader: Reader, id: str, memory: MemoryRecord | None) -> None:
        """Notes that a reader has been given a memory, or has found that there is none with this id."""
        read = Read("", None) if memory is None else Read(memory.get("version", ""), dumps(memory["value"]))
        self._reads.remember(reader, id, read)

    def remove(self, id: str, *, reason: str | None = None) -> bool:
        """
        Removes a memory, and returns whether it existed. A value that another writer has changed since this object
        read it stays, as a conflict.
        """
        result = self.change(omit_none(remove=[id], reason=reason))
        return bool(result["removed"][0]["wasThere"])

    def _write(self, memory: Mapping[str, JSON], reason: str | None, ttl_ms: int | None) -> AddedMemory:
        added: AddedMemory = self.change(omit_none(memories=[memory], reason=reason), ttl_ms)["memories"][0]
        return added

    def change(self, body: Mapping[str, Any], ttl_ms: int | None = None, reader: Reader = SOLE_READER) -> Any:
        """Atomically adds `memories` and removes the ids in `remove`, based on what the reader last knew of them."""
        values = _values_after(body)
        bases = {id: basis for id in values if (basis := self._reads.find(reader, id))}
        written = {id: None if values[id] is None else dumps(values[id]) for id in bases}
        if bases:
            reads = {
                id: omit_none(version=basis.version, value=basis.json and loads(basis.json))
                for id, basis in bases.items()
            }
            body = {**body, "reads": reads}
        query, headers = omit_none(ttlMs=ttl_ms), {"idempotency-key": uuid4().hex}
        request = Request("POST", self._path, body, query, headers, space=self._space, is_write=True, has_deadline=True)
        result = self._nodes.execute(request)["result"]
        versions = {each["id"]: each.get("version") for each in (*result["removed"], *result["memories"])}
        for id, basis in bases.items():
            self._reads.remember(reader, id, Read(versions.get(id) or basis.version, written[id]), basis)
        return result


def _values_after(body: Mapping[str, Any]) -> dict[str, Any]:
    """Returns by id the values that a request sets under a key, and None for the memories that it removes."""
    memories = body.get("memories", ())
    values: dict[str, Any] = dict.fromkeys(body.get("remove", ()))
    values.update({memory["replaces"]: None for memory in memories if "replaces" in memory})
    for memory in memories:
        about, key = memory.get("about"), memory.get("key")
        if isinstance(about, str) and isinstance(key, str) and not memory.get("isDefault"):
            values[id_of(about, key)] = memory.get("value", omit_none(text=memory.get("text"), to=memory.get("to")))
    return values


def name_of(labels: Sequence[str]) -> str:
    """Encodes `("a", "b/c")` as `a/b%2Fc`. A literal `%2F` in a label is escaped with one more `25`."""
    return "/".join(re.sub(r"%((?:25)*)2F", r"%25\g<1>2F", label).replace("/", "%2F") for label in labels)


def labels_of(name: str) -> tuple[str, ...]:
    def decoded(found: re.Match[str]) -> str:
        return f"%{found[1][2:]}2F" if found[1] else "/"

    return tuple(re.sub(r"%((?:25)*)2F", decoded, label) for label in name.split("/"))


def id_of(about: str, key: str) -> str:
    """Returns the id of a memory, as `entryOf` does in `packages/memory/storage-layout.ts`."""

    def encoded(label: str) -> str:
        name = label.replace("%", "%25").replace("/", "%2F").replace("#", "%23") or "#"
        if len(name.encode(errors="replace")) <= _MAX_LABEL_BYTES:
            return name
        return "#" + urlsafe_b64encode(sha256(label.encode(errors="replace")).digest()).decode()[:22]

    return f"memory/{'/'.join(map(encoded, labels_of(about)))}//{encoded(key)}"
