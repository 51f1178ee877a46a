"""How the asyncio handles wait. Their session runs on the caller's loop. `_sync/driver.py` has the same functions."""

import asyncio
from collections.abc import Awaitable, Callable, Coroutine, Generator
from contextlib import contextmanager, suppress
from functools import partial
from inspect import isawaitable
from typing import Any, NoReturn, cast

from .._core import Core
from .._errors import SkeinError
from .._protocol.calls import Call, Signal, Stop
from .._protocol.session import Session

type Pending[T] = Coroutine[Any, Any, T]
"""The result of a call that waits."""
type MaybeAwaitable[T] = T | Awaitable[T]
"""The result of a function of the application."""

_tasks: set[asyncio.Task[None]] = set()
"""A loop refers to its tasks only weakly."""


def loop() -> asyncio.AbstractEventLoop:
    return asyncio.get_running_loop()


def can_start() -> bool:
    """Whether work can start now. Outside a loop, it must wait until its handle is first awaited."""
    try:
        return bool(loop())
    except RuntimeError:
        return False


def post[T](session: Session, function: Callable[[T], object], argument: T) -> None:
    """Calls a function on the session's loop, before any later call of this caller."""
    function(argument)


async def request(core: Core, call: Call, stop: Stop | None = None) -> Any:
    """Returns the response to a call. If `stop` is set before it arrives, raises `aborted`."""
    session = core.session(loop())
    done = session.loop.create_future()
    call.wake = partial(_resolve, done)
    session.submit(call)
    try:
        if stop is None:
            await done
        else:
            with stop.calling(partial(session.post, session.abort, call)):
                await done
    except asyncio.CancelledError:
        session.cancel(call)
        raise
    return call.result()


async def until(signal: Signal, is_done: Callable[[], bool]) -> None:
    """Waits until a condition holds, which is checked whenever the signal is notified."""
    while not is_done():
        woken = loop().create_future()
        wake = partial(_resolve_from_any_thread, woken)
        signal.listeners.add(wake)
        try:
            if not is_done():
                await woken
        finally:
            signal.listeners.discard(wake)


async def until_set(stop: Stop, seconds: float) -> None:
    """Sets `stop` after some time, unless another caller does so first, and waits for that."""
    timer = loop().call_later(seconds, stop.set)
    try:
        await until(stop, stop.is_set)
    finally:
        timer.cancel()


async def sleep(seconds: float) -> None:
    await asyncio.sleep(seconds)


def check_functions(*functions: object) -> None:
    """Raises `invalid_argument` for a function of the application whose result this form cannot wait for."""


async def result_of[T](result: MaybeAwaitable[T]) -> T:
    """Returns what a function of the application has produced."""
    return cast(T, await result if isawaitable(result) else result)


def completed[T](result: T) -> Pending[T]:
    """Returns the result of a call that has nothing to wait for. It need not be awaited."""
    return _Completed(result)


class _Completed[T](Coroutine[Any, Any, T]):
    def __init__(self, result: T) -> None:
        self._result = result

    def __await__(self) -> Generator[Any, None, T]:
        yield from ()
        return self._result

    def send(self, value: object, /) -> NoReturn:
        raise StopIteration(self._result)

    def throw(self, error: Any, *_: Any) -> NoReturn:
        raise error

    def close(self) -> None:
        pass


async def call_function(function: Callable[..., Any], *arguments: object) -> Any:
    """Calls a function of the application that may block, or return something to await."""
    return await result_of(await asyncio.to_thread(function, *arguments))


def eagerly(function: Callable[[], Pending[None]]) -> None:
    """Starts work of a method that is not awaited. Its failure is ignored, so a later call must report it."""

    async def run() -> None:
        with suppress(SkeinError):
            await function()

    if can_start():
        _spawn(run)


@contextmanager
def background(work: Callable[[], Coroutine[Any, Any, None]]) -> Generator[None]:
    """Runs a coroutine function on the session's loop, until the block ends."""
    task = _spawn(work)
    try:
        yield
    finally:
        task.cancel()


class Interrupt:
    """Cancels the current task's `with` block if a lease is lost, as `asyncio.timeout` does at its time."""

    def __init__(self) -> None:
        self._task = asyncio.current_task()
        self._reason: SkeinError | None = None

    def fire(self, reason: SkeinError) -> None:
        if self._task is not None and self._reason is None and self._task is not asyncio.current_task():
            self._reason = reason
            self._task.cancel()

    def end(self, error: BaseException | None) -> None:
        """Called when the block has ended with this error. Raises the reason in place of its own cancellation."""
        task, self._task = self._task, None
        if task is None or self._reason is None:
            return
        if task.uncancel() > 0:
            return
        if isinstance(error, asyncio.CancelledError):
            raise self._reason from None


def _spawn(work: Callable[[], Coroutine[Any, Any, None]]) -> asyncio.Task[None]:
    task = loop().create_task(work())
    _tasks.add(task)
    task.add_done_callback(_tasks.discard)
    return task


def _resolve(future: asyncio.Future[None]) -> None:
    if not future.done():
        future.set_result(None)


def _resolve_from_any_thread(future: asyncio.Future[None]) -> None:
    if can_start() and loop() is future.get_loop():
        return _resolve(future)
    with suppress(RuntimeError):
        future.get_loop().call_soon_threadsafe(_resolve, future)
