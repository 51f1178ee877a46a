"""Makes a wrong use of the API raise an error that shows the right one, where Python would guess or say little."""

import inspect
import re
from annotationlib import Format
from collections.abc import Callable, Iterable
from difflib import get_close_matches
from functools import wraps
from typing import TYPE_CHECKING, Any

_FAMILIAR_NAMES = {
    "transaction run_transaction batch pipeline multi atomic": "transact",
    "keys scan scan_iter items all": "entries list get",
    "find where filter search": "query",
    "exists contains includes sismember is_member": "has get",
    "get value members smembers size length count read balance remaining": "get read",
    "increment inc incrby add": "incr append",
    "push rpush extend sadd enqueue": "append add",
    "put write save hset expire": "register set add",
    "setnx set_if_absent create init": "create grant_once",
    "discard srem pop remove clear": "remove delete",
    "lock lease": "claim hold",
    "subscribe listen on on_snapshot": "watch",
    "document hash map": "record",
    "queue": "tasks",
}
"""Names from Redis, Firestore and Python's collections, and ours for the same purpose. The first that exists counts."""


def suggestion(owner: type, name: str, known: Iterable[str]) -> str:
    """Says which of the `known` members to use in place of `name`."""
    members = sorted({each for each in known if not each.startswith("_")})
    wanted = re.sub("(?<=[a-z])(?=[A-Z])", "_", name).lower()
    if wanted.startswith("dec") and "incr" in members:
        return "use incr with a negative amount, as in incr(-1)"
    familiar = [ours for theirs, all in _FAMILIAR_NAMES.items() if wanted in theirs.split() for ours in all.split()]
    for member in (wanted, *familiar, *get_close_matches(wanted, members, cutoff=0.75)):
        if member in members:
            method = getattr(owner, member, None)
            return f"use {_usage_of(method) if inspect.isfunction(method) else member}"
    return f"it has {', '.join(members)}"


def _usage_of(method: Callable[..., object]) -> str:
    _, *parameters = inspect.signature(method, annotation_format=Format.STRING).parameters.values()
    signature = inspect.Signature([each.replace(annotation=each.empty) for each in parameters])
    is_of_fields = any(str(each.annotation).startswith("Fields") for each in parameters)
    return f"{method.__name__}{signature}{', where fields is a dictionary' if is_of_fields else ''}"


def _showing_usage(method: Callable[..., object]) -> Callable[..., object]:
    @wraps(method)
    def call(*arguments: object, **options: object) -> object:
        try:
            return method(*arguments, **options)
        except TypeError:
            try:
                inspect.signature(method).bind_partial(*arguments, **options)
                inspect.signature(method).bind(*arguments, **options)
            except TypeError as mismatch:
                purpose = " ".join((method.__doc__ or "").split("\n\n")[0].split())
                raise TypeError(f"{mismatch}: call {_usage_of(method)}. {purpose}".strip()) from None
            raise

    if inspect.iscoroutinefunction(method):
        inspect.markcoroutinefunction(call)
    return call


class Guided:
    """Answers an unknown member with the right one, and arguments that fit no public method with its signature."""

    def __init_subclass__(cls, **options: Any) -> None:
        super().__init_subclass__(**options)
        for name, member in list(vars(cls).items()):
            if inspect.isfunction(member) and not name.startswith("_"):
                setattr(cls, name, _showing_usage(member))

    # Type checkers would accept any attribute if they saw this method.
    if not TYPE_CHECKING:

        def __getattr__(self, name):
            advice = "" if name.startswith("_") else f": {suggestion(type(self), name, dir(self))}"
            raise AttributeError(f"{type(self).__name__} has no attribute {name!r}{advice}")


class Opaque(Guided):
    """An object that could be mistaken for data. By default, Python would call it true, and unequal to any value."""

    def _advice(self) -> str:
        raise NotImplementedError

    def _misuse(self, problem: str) -> TypeError:
        return TypeError(f"{type(self).__name__} {problem}: {self._advice()}")

    def __bool__(self) -> bool:
        raise self._misuse("is neither true nor false")

    def __eq__(self, other: object) -> bool:
        if other is self or other is None:
            return other is self
        raise self._misuse(f"cannot be compared with {type(other).__name__}")

    def __hash__(self) -> int:
        return id(self)

    # Type checkers reject these uses as long as they do not see the methods.
    if not TYPE_CHECKING:

        def __contains__(self, item):
            raise self._misuse("does not support `in`")

        def __len__(self):
            raise self._misuse("has no length")

        def __iter__(self):
            raise self._misuse("is not iterable")
