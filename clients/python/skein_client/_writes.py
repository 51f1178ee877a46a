"""
The operations of each type. `W` is what a write returns: a receipt, or a coroutine that gives one. `R` is the same for
the writes of a type that have a result.
"""

from base64 import b64encode
from collections.abc import Mapping, Sequence
from datetime import datetime
from typing import Any, Literal, Protocol, cast, overload

from ._arguments import since_ms
from ._errors import invalid
from ._fields import Fields, fields_of, set_arguments
from ._guidance import Opaque
from ._values import Value, omit_none


class Writer[W](Protocol):
    def run(self, key: str, type: str, operation: str, arguments: Mapping[str, Any]) -> W: ...
    def remove(self, key: str) -> W: ...


class EntryWrites[W](Opaque):
    _type: str

    def __init__(self, writer: Writer[W], key: str) -> None:
        self._writer = writer
        self.key = key

    def _advice(self) -> str:
        return "a handle holds no data, so read the entry with get()"

    def delete(self) -> W:
        """Deletes the entry, with the values of all types under its key."""
        return self._writer.remove(self.key)

    def _run(self, operation: str, **arguments: Any) -> W:
        return self._writer.run(self.key, self._type, operation, arguments)


class RegisterWrites[W](EntryWrites[W]):
    _type = "register"

    def set(self, value: Value, *, ttl_ms: int | None = None) -> W:
        """Replaces the value as a whole."""
        return self._run("set", value=value, **omit_none(ttlMs=ttl_ms))


class RecordWrites[W](EntryWrites[W]):
    _type = "record"

    def set(self, fields: Fields, *, ttl_ms: int | None = None, permanent: bool = False) -> W:
        """
        Writes the given fields, whatever they hold now, and leaves the others. `REMOVE` removes a field.

        If the whole record expires, so do these fields, unless they are `permanent`.
        """
        return self._run("set", **set_arguments(fields), **omit_none(ttlMs=ttl_ms, permanent=permanent or None))

    def replace(self, fields: Fields, *, ttl_ms: int | None = None) -> W:
        """Writes the given fields and removes all others. Concurrent writes to other fields are kept."""
        return self._run("replace", fields=fields_of(fields, absent=None), **omit_none(ttlMs=ttl_ms))

    def unset(self, *paths: str | Sequence[str]) -> W:
        """Removes fields. Each is given by its name, or by the path of names to a nested field."""
        return self._run("unset", paths=paths)


class CounterWrites[W, R](EntryWrites[W]):
    _type = "counter"

    def incr(self, by: int = 1) -> R:
        """Adds an amount, which may be negative. Returns the new total on this node, which is not a unique number."""
        return cast(R, self._run("incr", by=by))


class SetWrites[W](EntryWrites[W]):
    _type = "set"

    def add(self, *values: Value, ttl_ms: int | None = None) -> W:
        return self._run("add", values=values, **omit_none(ttlMs=ttl_ms))

    def remove(self, *values: Value) -> W:
        """Removes elements. A concurrent add of the same element wins over the removal."""
        return self._run("remove", values=values)

    def remove_permanently(self, *values: Value) -> W:
        """Removes elements. The removal wins over concurrent adds."""
        return self._run("remove", values=values, wins="remove")


class FlagWrites[W](EntryWrites[W]):
    _type = "flag"

    def enable(self, *, ttl_ms: int | None = None) -> W:
        return self._run("enable", **omit_none(ttlMs=ttl_ms))

    def disable(self, *, wins: Literal["disable"] | None = None) -> W:
        """Disables the flag. A concurrent enable wins, unless `wins` is "disable"."""
        return self._run("disable", **omit_none(wins=wins))


class LogWrites[W](EntryWrites[W]):
    _type = "log"

    def append(self, *values: Value, ttl_ms: int | None = None) -> W:
        return self._run("append", values=values, **omit_none(ttlMs=ttl_ms))

    def append_keeping(self, keep: int, *values: Value) -> W:
        """Appends, and keeps only about the newest `keep` items."""
        return self._run("append", values=values, keep=keep)


class ListWrites[W](EntryWrites[W]):
    _type = "list"

    def _advice(self) -> str:
        return f"{super()._advice()}; to list the entries of a space, call entries(prefix) or query(prefix)"

    def append(self, *values: Value) -> W:
        return self._run("append", values=values)

    def insert(self, at: int, *values: Value) -> W:
        return self._run("insert", at=at, values=values)

    def remove(self, at: int, count: int) -> W:
        """Removes `count` items from the index `at` on."""
        return self._run("remove", at=at, count=count)

    def move(self, from_: int, to: int) -> W:
        """`to` is the index of the item after the move."""
        return self._run("move", to=to, **{"from": from_})


class ClaimWrites[W, R](EntryWrites[W]):
    _type = "claim"

    def acquire(self, ttl_ms: int) -> R:
        """Takes the claim. Raises `ClaimHeldError` while it is held, even under this agent's name."""
        return cast(R, self._run("acquire", ttlMs=ttl_ms))

    def renew(self, fence: int, ttl_ms: int) -> R:
        """Extends the claim. Raises `StaleFenceError` if it was lost."""
        return cast(R, self._run("renew", fence=fence, ttlMs=ttl_ms))

    def release(self, fence: int) -> W:
        return self._run("release", fence=fence)

    def check(self, fence: int) -> W:
        """Guards a transaction, which raises `StaleFenceError` unless this agent holds the claim with this fence."""
        return self._run("check", fence=fence)

    def forget(self) -> W:
        """Removes the entry with its fence, which `delete` would keep. Raises `ClaimHeldError` while it is held."""
        return self._run("forget")


class BudgetWrites[W, R](EntryWrites[W]):
    _type = "budget"

    def grant(self, amount: int) -> W:
        """Adds to the budget, on every call."""
        return self._run("grant", amount=amount)

    def grant_once(self, amount: int) -> W:
        """Creates the budget with this amount, and does nothing if it exists. Every node may call it at every start."""
        return self._run("grantOnce", amount=amount)

    def spend(self, amount: int) -> W:
        """Spends, or raises `BudgetExceededError`."""
        return self._run("spend", amount=amount)

    def reserve(self, amount: int, *, ttl_ms: int | None = None) -> R:
        """
        Reserves an amount for a cost that is not known yet. The node refunds it after `ttl_ms`, unless it is settled.
        """
        return cast(R, self._run("reserve", **omit_none(amount=amount, ttlMs=ttl_ms)))

    def settle(self, id: str, amount: int) -> W:
        """Spends the real cost of a reservation, and frees the rest."""
        return self._run("settle", id=id, amount=amount)

    def refund(self, id: str) -> W:
        """Cancels a reservation without spending."""
        return self._run("refund", id=id)

    def refill(self, amount: int, every: str | None = None, time_zone: str | None = None) -> W:
        """
        Grants the amount at each time of the cron expression `every`. What remains of a period expires. A changed
        amount also applies to the current period. An omitted `every` or `time_zone` stays as it is.
        """
        return self._run("refill", **omit_none(amount=amount, every=every, timeZone=time_zone))

    def reimburse(self, amount: int) -> W:
        """Returns a spent amount to the budget, because what it paid for was undone."""
        return self._run("reimburse", amount=amount)

    def revoke(self, amount: int) -> W:
        """Reduces the budget by an amount, which is taken from this node's rights."""
        return self._run("revoke", amount=amount)

    def transfer(self, to: str, amount: int) -> W:
        """Gives rights to another node. `to` is the `origin` of that node's status."""
        return self._run("transfer", to=to, amount=amount)


class TextWrites[W, R](EntryWrites[W]):
    _type = "text"

    def append(self, text: str) -> W:
        """Adds to the end of the text, whichever editor wrote it."""
        return self._run("replace", find="", text=text)

    def insert(self, at: int, text: str) -> W:
        """Positions count characters, as the indexes of a `str` do."""
        return self._run("insert", at=at, text=text, unit="codePoint")

    @overload
    def delete(self) -> W: ...
    @overload
    def delete(self, at: int, count: int) -> W: ...
    def delete(self, *span: Any, **named: Any) -> W:
        """Deletes `count` characters from `at` on. Without arguments, deletes the entry."""
        # An index that is None by accident must not delete the whole entry.
        return self._delete_span(*span, **named) if span or named else super().delete()

    def _delete_span(self, at: int, count: int) -> W:
        return self._run("delete", at=at, count=count, unit="codePoint")

    def replace(
        self,
        find: str,
        text: str,
        fragment: str | None = None,
        *,
        format: Literal["text", "markdown"] | None = None,
        schema: Sequence[str] | None = None,
    ) -> W:
        """
        Replaces a passage that occurs exactly once in what `read` returns for this format. An empty passage matches the
        end. For Markdown, `schema` names the editor and its extensions, such as `["tiptap", "table"]`.
        """
        return self._run("replace", find=find, text=text, **omit_none(fragment=fragment, format=format, schema=schema))

    def save_version(self, name: str) -> W:
        return self._run("saveVersion", name=name)

    def restore_version(self, name: str) -> W:
        """Gives the text the content of a version, by an ordinary edit of only what differs."""
        return self._run("restoreVersion", name=name)

    def delete_version(self, name: str) -> W:
        return self._run("deleteVersion", name=name)

    def update(self, update: bytes, state_vector: bytes | None = None) -> W:
        """Applies a Yjs update. With the state vector of a client that was offline, it is checked for conflicts."""
        known = None if state_vector is None else _base64(state_vector)
        return self._run("update", **omit_none(update=_base64(update), stateVector=known))

    def undo(self, agent: str, *, since: int | datetime | None = None, until: int | datetime | None = None) -> R:
        """Undoes one agent's edits, or those between two datetimes or times in milliseconds, and keeps all others."""
        times = {name: since_ms(at, name) for name, at in (("since", since), ("until", until)) if at is not None}
        return cast(R, self._run("undo", agent=agent, **times))


class DocWrites[W](EntryWrites[W]):
    _type = "doc"

    def set(self, path: Sequence[str | int], value: Value) -> W:
        """Sets the value at a path, such as `["steps", 0, "done"]`."""
        return self._run("set", path=path, value=value)

    def unset(self, path: Sequence[str | int]) -> W:
        return self._run("unset", path=path)

    def change(self, change: bytes) -> W:
        """Applies changes of an Automerge client."""
        if callable(change):
            raise invalid("change takes the bytes of Automerge changes: use set and unset in place of a function")
        return self._run("change", change=_base64(change))


def _base64(data: bytes) -> str:
    return b64encode(data).decode()
