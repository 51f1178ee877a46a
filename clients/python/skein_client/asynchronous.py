"""
The asyncio client. Each call blocks a pool thread instead of the event loop. Cancelling a call closes its connection,
so the node does not assign a task to a worker that is gone.
"""

from __future__ import annotations

import asyncio
import inspect
import os
from collections.abc import AsyncIterator, Awaitable, Callable, Coroutine, Iterator, Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from functools import partial, wraps
from typing import Any, Concatenate, ParamSpec, TypeVar

from .client import Address, AppendLog, Budget, Client, Conflicts, Record, Space, Text, connect
from .http import JSON, Stop, Token
from .memory import Memory
from .queries import Page, QueryResult
from .reads import Attempts, BaseRead, Fields, Read, Versions, check_updater
from .tasks import Attempt, Task, Tasks

P = ParamSpec("P")
T = TypeVar("T")
S = TypeVar("S")
U = TypeVar("U")

AsyncUpdater = Callable[[Any], Fields | None | Awaitable[Fields | None]]
"""An `Updater` that may be a coroutine function. It runs on the event loop."""


def _make_threads() -> None:
    """Creates the pool, whose threads start on demand. Calls beyond `max_workers` are queued."""
    global _threads
    _threads = ThreadPoolExecutor(max_workers=1_000, thread_name_prefix="skein")


_make_threads()
if hasattr(os, "register_at_fork"):  # not on Windows
    os.register_at_fork(after_in_child=_make_threads)


def _in_scope(stop: Stop, call: Callable[[], T]) -> T:
    with stop.scope():
        return call()


async def _run(stop: Stop, call: Callable[[], T]) -> T:
    try:
        return await asyncio.get_running_loop().run_in_executor(_threads, _in_scope, stop, call)
    except asyncio.CancelledError:
        stop.set()
        raise


def awaited(method: Callable[Concatenate[S, P], T]) -> Callable[Concatenate[Any, P], Coroutine[Any, Any, T]]:
    """Wraps a blocking method as a coroutine. It is called on `self._blocking` if that exists, else on `self`."""

    @wraps(method)
    async def call(self: Any, *args: P.args, **kwargs: P.kwargs) -> T:
        return await _run(Stop(), lambda: method(getattr(self, "_blocking", self), *args, **kwargs))

    return call


def blocking(function: Callable[P, Coroutine[Any, Any, T]]) -> Callable[P, T]:
    """Wraps a coroutine function for callers without an event loop."""

    @wraps(function)
    def call(*args: P.args, **kwargs: P.kwargs) -> T:
        return asyncio.run(function(*args, **kwargs))

    return call


def iterated(method: Callable[Concatenate[S, P], Iterator[T]]) -> Callable[Concatenate[Any, P], AsyncIterator[T]]:
    @wraps(method)
    def call(self: Any, *args: P.args, **kwargs: P.kwargs) -> AsyncIterator[T]:
        return _iterate(Stop(), partial(method, getattr(self, "_blocking", self), *args, **kwargs))

    return call


def _watched(method: Callable[Concatenate[Space, P], Iterator[T]]) -> Callable[Concatenate[Any, P], AsyncIterator[T]]:
    """Like `iterated`, but calls the method at once, and before any later request of the client."""

    @wraps(method)
    def call(self: AsyncSpace, *args: P.args, **kwargs: P.kwargs) -> AsyncIterator[T]:
        stop = Stop()
        start = _threads.submit(_in_scope, stop, partial(method, self._blocking, *args, **kwargs))
        self._blocking._nodes.run_after(start)
        return _iterate(stop, start.result)

    return call


async def _iterate(stop: Stop, begin: Callable[[], Iterator[T]]) -> AsyncIterator[T]:
    end: Any = object()
    try:
        items = await _run(stop, begin)
        while (item := await _run(stop, lambda: next(items, end))) is not end:
            yield item
    finally:
        stop.set()


def connect_async(
    node: str | Sequence[Address] | None = None,
    *,
    token: Token | None = None,
    agent: str | None = None,
    timeout_ms: int = 10_000,
) -> AsyncClient:
    """Like `connect`, for asyncio."""
    return AsyncClient(connect(node, token=token, agent=agent, timeout_ms=timeout_ms))


class AsyncClient:
    def __init__(self, blocking: Client) -> None:
        self._blocking = blocking
        self.conflicts = AsyncConflicts(blocking.conflicts)
        self.memory = AsyncMemory(blocking.memory)

    def space(self, name: str) -> AsyncSpace:
        return AsyncSpace(self._blocking.space(name))

    status = awaited(Client.status)


class AsyncRead(BaseRead):
    """A `Read` whose `update` is awaited."""

    async def update(  # type: ignore[override]
        self,
        fields: Fields | AsyncUpdater,
        *,
        reason: str | None = None,
        based_on: Versions | None = None,
        local: bool = False,
    ) -> AsyncRead:
        """Like `Read.update`."""
        self._check_updatable()
        if not callable(fields):
            await _run(Stop(), partial(self._write, fields, reason, based_on, local))
            return self
        attempts = Attempts(self, reason, based_on, local)
        while True:
            value = await _run(Stop(), attempts.next_value)
            result = fields(value)
            decided = await result if inspect.isawaitable(result) else result
            if await _run(Stop(), partial(attempts.finish, value, decided)):
                return self


class AsyncQueryResult(Page):
    rows: list[AsyncRead]


def _converted(method: Callable[Concatenate[S, P], T], convert: Callable[[T], U]) -> Callable[Concatenate[S, P], U]:
    @wraps(method)
    def call(self: S, /, *args: P.args, **kwargs: P.kwargs) -> U:
        return convert(method(self, *args, **kwargs))

    return call


def _read(read: Read) -> AsyncRead:
    return AsyncRead(read._space, read)


def _optional_read(read: Read | None) -> AsyncRead | None:
    return None if read is None else _read(read)


def _reads(reads: Iterator[Read]) -> Iterator[AsyncRead]:
    return map(_read, reads)


def _page(page: QueryResult) -> AsyncQueryResult:
    return {**page, "rows": [_read(row) for row in page["rows"]]}


class AsyncSpace:
    def __init__(self, blocking: Space) -> None:
        self._blocking = blocking
        self.name = blocking.name
        self.tasks = AsyncTasks(blocking.tasks)
        self.memory = AsyncMemory(blocking.memory)

    def record(self, key: str) -> AsyncRecord:
        return AsyncRecord(self._blocking.record(key))

    def budget(self, key: str) -> AsyncBudget:
        return AsyncBudget(self._blocking.budget(key))

    def log(self, key: str) -> AsyncAppendLog:
        return AsyncAppendLog(self._blocking.log(key))

    def text(self, key: str) -> AsyncText:
        return AsyncText(self._blocking.text(key))

    get = awaited(_converted(Space.get, _optional_read))
    list = iterated(_converted(Space.list, _reads))
    query = awaited(_converted(Space.query, _page))
    first = awaited(_converted(Space.first, _optional_read))
    count = awaited(Space.count)
    create_index = awaited(Space.create_index)
    drop_index = awaited(Space.drop_index)
    indexes = awaited(Space.indexes)
    history = iterated(Space.history)
    set = awaited(Space.set)
    write = awaited(Space.write)
    delete = awaited(Space.delete)
    transact = awaited(Space.transact)
    watch = _watched(_converted(Space.watch, _reads))


class AsyncRecord:
    def __init__(self, blocking: Record) -> None:
        self._blocking = blocking
        self.key = blocking.key

    get = awaited(_converted(Record.get, _read))

    async def update(
        self, decide: AsyncUpdater, *, reason: str | None = None, based_on: Versions | None = None, local: bool = False
    ) -> AsyncRead:
        """Like `Record.update`."""
        check_updater(decide)
        return await (await self.get(local=local)).update(decide, reason=reason, based_on=based_on, local=local)


class AsyncAppendLog:
    def __init__(self, blocking: AppendLog) -> None:
        self._blocking = blocking
        self.key = blocking.key

    append = awaited(AppendLog.append)
    newest = awaited(AppendLog.newest)


class AsyncText:
    def __init__(self, blocking: Text) -> None:
        self._blocking = blocking
        self.key = blocking.key

    read = awaited(Text.read)
    replace = awaited(Text.replace)
    versions = awaited(Text.versions)
    save_version = awaited(Text.save_version)
    restore_version = awaited(Text.restore_version)
    delete_version = awaited(Text.delete_version)


class AsyncBudget:
    def __init__(self, blocking: Budget) -> None:
        self._blocking = blocking
        self.key = blocking.key

    get = awaited(Budget.get)
    grant = awaited(Budget.grant)
    grant_once = awaited(Budget.grant_once)
    spend = awaited(Budget.spend)
    reserve = awaited(Budget.reserve)
    settle = awaited(Budget.settle)
    refund = awaited(Budget.refund)
    refill = awaited(Budget.refill)


class AsyncConflicts:
    def __init__(self, blocking: Conflicts) -> None:
        self._blocking = blocking

    list = iterated(Conflicts.list)
    get = awaited(Conflicts.get)
    report = awaited(Conflicts.report)
    resolve = awaited(Conflicts.resolve)
    last_write_wins = awaited(Conflicts.last_write_wins)
    resolve_all = awaited(Conflicts.resolve_all)


class AsyncMemory:
    def __init__(self, blocking: Memory) -> None:
        self._blocking = blocking

    add = awaited(Memory.add)
    add_all = awaited(Memory.add_all)
    set = awaited(Memory.set)
    search = awaited(Memory.search)
    list = iterated(Memory.list)
    remove = awaited(Memory.remove)


class AsyncTask(Attempt):
    """A task taken by `AsyncTasks.work`. Its handler is cancelled when another worker takes over the task."""

    def __init__(self, blocking: Task) -> None:
        super().__init__(blocking._taken)
        self._blocking = blocking

    note = awaited(Task.note)
    write = awaited(Task.write)
    finish = awaited(Task.finish)
    found = awaited(Task.found)


class AsyncTasks:
    def __init__(self, blocking: Tasks) -> None:
        self._blocking = blocking

    add = awaited(Tasks.add)
    get = awaited(Tasks.get)
    list = iterated(Tasks.list)
    decide = awaited(Tasks.decide)
    ask = awaited(Tasks.ask)

    async def work(
        self,
        name: str,
        do: Callable[[AsyncTask], Coroutine[Any, Any, JSON]],
        *,
        find: Callable[[AsyncTask], Coroutine[Any, Any, object]] | None = None,
        visibility_delay_ms: int = 5_000,
        lease_ms: int = 30_000,
    ) -> None:
        """Like `Tasks.work`, but runs until cancelled. A running handler is cancelled too, and its attempt fails."""
        loop = asyncio.get_running_loop()
        stop = Stop()
        running: set[Future[Any]] = set()

        def blocking(function: Callable[[AsyncTask], Coroutine[Any, Any, T]]) -> Callable[[Task], T]:
            def run(task: Task) -> T:
                future = asyncio.run_coroutine_threadsafe(function(AsyncTask(task)), loop)
                running.add(future)
                task.on_lost = future.cancel
                if stop.is_set():
                    future.cancel()
                try:
                    return future.result()
                finally:
                    running.discard(future)

            return run

        def work() -> None:
            lookup = None if find is None else blocking(find)
            self._blocking.work(
                name, blocking(do), find=lookup, visibility_delay_ms=visibility_delay_ms, lease_ms=lease_ms, stop=stop
            )

        working = loop.run_in_executor(_threads, work)
        try:
            await asyncio.shield(working)
        except asyncio.CancelledError:
            stop.set()
            for future in list(running):
                future.cancel()
            await working  # until the attempt's outcome is recorded
            raise
