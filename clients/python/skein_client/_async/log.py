"""
An append-only log, such as a conversation. Each `append` writes one entry, so the items of a call stay together and its
cost is independent of the log's length. `docs/internals/conversations.md` describes the entries.
"""

import json
import time
from collections.abc import AsyncIterator, Sequence
from itertools import pairwise
from typing import Any, Unpack
from uuid import uuid4

from .._conversations import ConversationPurge, LogBatch
from .._errors import VersionMismatchError
from .._generated import PAGE_ITEMS
from .._scope import HasScope, PurgeOptions, scope_of
from .._texts import digest_of, json_of, path_of
from .._values import Value, omit_none
from .access import AsyncAccess
from .purges import purge_conversation
from .texts import AsyncTexts, Operation, delete_all, deletion, read_text, setting

LAST_MS = 9_999_999_999_999
"""Keys contain this value minus the timestamp, so that an ascending listing returns the newest entry first."""
MAX_ATTEMPTS = 50
"""Maximum attempts to change the last entry under contention."""


class AsyncLog:
    """
    The log with the path `names`. `Log(space, "a", "b")` is nested under `Log(space, "a")`, and is deleted with it.
    Thread-safe. With `framework`, the log belongs to that agent framework, and no other framework can continue it.
    `space` may come from `connect` or from `connect_async`.
    """

    def __init__(self, space: HasScope, *names: str, framework: str | None = None) -> None:
        self._access = AsyncAccess(scope_of(space))
        self._names = names
        self._framework = framework
        self._path = path_of(*names)
        self.path = f"log/{self._path}@"
        """The key prefix of the log's entries."""
        self._items = f"{self.path}items/"
        self._parts = f"{self.path}parts/"
        self._seen: str | None = None
        """The name of the last entry that this object has read or written."""

    async def append(self, items: Sequence[Value], *, once: str | None = None, also: Sequence[Operation] = ()) -> bool:
        """
        Appends the items, atomically with the operations in `also`. Returns False and writes nothing if an earlier
        append used the same `once`.
        """
        if not items:
            return True
        texts = AsyncTexts(self._access, self._parts)
        stored = texts.add(json_of(list(items)))
        if self._seen is None:
            await anext(self.read(1), None)
        seen = self._seen
        # Order an entry after the one it replies to, regardless of clock skew between their writers.
        earliest = 0 if seen is None else _time_of(seen) + 1
        id = uuid4().hex if once is None else digest_of(once)
        name = f"{LAST_MS - max(time.time_ns() // 1_000_000, earliest):013}-{id[:32]}"
        operations = [
            *also,
            setting(self._items + name, omit_none(items=stored, after=seen, framework=self._framework)),
        ]
        if seen is None:
            operations.append(setting(f"logs/{self._path}", self._names))
        announced = [self.path, *(operation["key"] for operation in also)]
        based_on = {} if once is None else {f"{self.path}once/{id}": ""}
        operations += [setting(marker, name) for marker in based_on]
        try:
            await texts.write(operations, based_on=based_on, settings={"announce": announced})
        except VersionMismatchError:
            if once is None:
                raise
            return False
        self._seen = name
        return True

    async def read(self, page_size: int = PAGE_ITEMS) -> AsyncIterator[LogBatch]:
        """Yields the appended batches, newest first, having waited for the appends that other hosts have completed."""
        await self._access.get(self.path, None, latest=True)
        ids: set[str] = set()
        async for entry in self._access.entries(self._items, page_size):
            name = entry["key"][len(self._items) :]
            id = name.partition("-")[2]
            # An append that was sent to two nodes is stored twice.
            if id in ids:
                continue
            value, by = entry["value"], entry["by"]
            framework = value.get("framework")
            if framework != self._framework:
                raise ValueError(
                    f"conversation {'/'.join(self._names)!r} in space {self._access.scope.space!r} belongs to "
                    f"{framework or 'a plain log'}, and {self._framework or 'this log'} cannot continue it. Give each "
                    "framework conversations with other names."
                )
            if not ids:
                self._seen = name
            ids.add(id)
            items = json.loads(await read_text(self._access, self._parts, value["items"]))
            yield LogBatch(items, by.get("agent"), _time_of(name), name, value.get("after"), entry["version"])

    async def last(self, limit: int | None = None) -> list[Any]:
        """Returns all items, or the last `limit`, in append order."""
        items: list[Any] = []
        if limit is None or limit > 0:
            async for batch in self.read(limit or PAGE_ITEMS):
                items.extend(reversed(batch.items))
                if limit is not None and len(items) >= limit:
                    break
        return items[:limit][::-1]

    async def forks(self) -> list[LogBatch]:
        """
        Returns the batches whose writer had not seen the preceding entry, that is, where two agents continued the log
        concurrently.
        """
        pairs = pairwise([batch async for batch in self.read()])
        return [later for later, earlier in pairs if later.after is None or later.after > earlier.name]

    async def pop(self) -> Any:
        """Removes the last item, and returns it. Returns None if there is none."""
        for _ in range(MAX_ATTEMPTS):
            last = await anext(self.read(1), None)
            if last is None:
                return None
            *rest, item = last.items
            key = self._items + last.name
            texts = AsyncTexts(self._access, self._parts)
            value = omit_none(items=texts.add(json_of(rest)), after=last.after, framework=self._framework)
            change = setting(key, value) if rest else deletion(key)
            try:
                await texts.write([change], based_on={key: last.version}, settings={"announce": [self.path]})
                return item
            except VersionMismatchError:
                continue
        raise TimeoutError(f"cannot pop from {self._path}: other writers keep changing its last entry")

    async def clear(self) -> None:
        """Deletes the log and all logs nested under it."""
        self._seen = None
        await self._access.get(self.path, None, latest=True)
        await delete_all(self._access, f"log/{self._path}", f"logs/{self._path}", announce=[self.path])

    async def purge(self, **options: Unpack[PurgeOptions]) -> ConversationPurge:
        """Erases the log, the logs nested under it and the tasks of its turns from every node. See `Space.purge`."""
        self._seen = None
        await self._access.get(self.path, None, latest=True)
        prefixes = [f"log/{self._path}", f"logs/{self._path}"]
        return await purge_conversation(self._access, f"{self.path}turn", [], prefixes, options)


async def logs(space: HasScope, *names: str) -> AsyncIterator[tuple[str, ...]]:
    """Yields the paths of the logs under `names`."""
    async for entry in AsyncAccess(scope_of(space)).entries(f"logs/{path_of(*names)}"):
        yield tuple(entry["value"])


def _time_of(name: str) -> int:
    return LAST_MS - int(name.partition("-")[0])
