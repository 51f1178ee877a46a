# Generated from _async/listings.py by `npm run docs`. Do not edit.
"""The result of a call that fetches its items page by page."""

from collections.abc import Iterator, Callable
from functools import wraps
from typing import Self

from .._guidance import Opaque


class Listing[T](Opaque):
    """An iterator. A bare generator would be true without items, and unequal to a list of them."""

    def __init__(self, items: Iterator[T]) -> None:
        self._items = items

    def _advice(self) -> str:
        return "loop over it once (with asyncio, `async for`), or collect its items in a list"

    def __iter__(self) -> Self:
        return self

    def __next__(self) -> T:
        return next(self._items)


def listing[**P, T](function: Callable[P, Iterator[T]]) -> Callable[P, Listing[T]]:
    @wraps(function)
    def create(*args: P.args, **kwargs: P.kwargs) -> Listing[T]:
        return Listing(function(*args, **kwargs))

    return create
