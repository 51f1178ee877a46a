"""Context managers that report when they are not used as one."""

from collections.abc import AsyncGenerator, Callable
from contextlib import AbstractAsyncContextManager, asynccontextmanager
from functools import wraps
from typing import Any

from .._errors import invalid
from .._guidance import Opaque
from .._warnings import warn


class AsyncBlock[T](Opaque):
    """Warns if it is never entered, because its caller would take a lease for held that was never requested."""

    def __init__(self, name: str, manager: AbstractAsyncContextManager[T]) -> None:
        self._name = name
        self._manager = manager
        self._is_entered = False

    def _advice(self) -> str:
        return "use it in a `with` statement"

    async def __aenter__(self) -> T:
        self._is_entered = True
        return await self._manager.__aenter__()

    async def __aexit__(self, *error: Any) -> None:
        await self._manager.__aexit__(*error)

    def __del__(self) -> None:
        if not self._is_entered:
            warn(f"{self._name}() did nothing, because it was not used in a `with` statement", RuntimeWarning)


def block[**P, T](function: Callable[P, AsyncGenerator[T]]) -> Callable[P, AsyncBlock[T]]:
    """Makes a context manager of a generator function, which must not suppress the errors of its block."""
    manager_of = asynccontextmanager(function)

    @wraps(function)
    def create(*args: P.args, **kwargs: P.kwargs) -> AsyncBlock[T]:
        if any(map(callable, args)):
            raise invalid(f"{function.__name__} takes no function: use it in a `with` statement")
        return AsyncBlock(function.__name__, manager_of(*args, **kwargs))

    return create
