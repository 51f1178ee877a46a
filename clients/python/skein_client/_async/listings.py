"""The result of a call that fetches its items page by page."""

from collections.abc import AsyncIterator, Callable
from functools import wraps
from typing import Self

from .._guidance import Opaque


class AsyncListing[T](Opaque):
    """An iterator. A bare generator would be true without items, and unequal to a list of them."""

    def __init__(self, items: AsyncIterator[T]) -> None:
        self._items = items

    def _advice(self) -> str:
        return "loop over it once (with asyncio, `async for`), or collect its items in a list"

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> T:
        return await anext(self._items)


def listing[**P, T](function: Callable[P, AsyncIterator[T]]) -> Callable[P, AsyncListing[T]]:
    @wraps(function)
    def create(*args: P.args, **kwargs: P.kwargs) -> AsyncListing[T]:
        return AsyncListing(function(*args, **kwargs))

    return create
