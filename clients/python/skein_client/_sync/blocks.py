# Generated from _async/blocks.py by `npm run docs`. Do not edit.
"""Context managers that report when they are not used as one."""

from collections.abc import Generator, Callable
from contextlib import AbstractContextManager, contextmanager
from functools import wraps
from typing import Any

from .._errors import invalid
from .._guidance import Opaque
from .._warnings import warn


class Block[T](Opaque):
    """Warns if it is never entered, because its caller would take a lease for held that was never requested."""

    def __init__(self, name: str, manager: AbstractContextManager[T]) -> None:
        self._name = name
        self._manager = manager
        self._is_entered = False

    def _advice(self) -> str:
        return "use it in a `with` statement"

    def __enter__(self) -> T:
        self._is_entered = True
        return self._manager.__enter__()

    def __exit__(self, *error: Any) -> None:
        self._manager.__exit__(*error)

    def __del__(self) -> None:
        if not self._is_entered:
            warn(f"{self._name}() did nothing, because it was not used in a `with` statement", RuntimeWarning)


def block[**P, T](function: Callable[P, Generator[T]]) -> Callable[P, Block[T]]:
    """Makes a context manager of a generator function, which must not suppress the errors of its block."""
    manager_of = contextmanager(function)

    @wraps(function)
    def create(*args: P.args, **kwargs: P.kwargs) -> Block[T]:
        if any(map(callable, args)):
            raise invalid(f"{function.__name__} takes no function: use it in a `with` statement")
        return Block(function.__name__, manager_of(*args, **kwargs))

    return create
