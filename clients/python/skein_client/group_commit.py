"""Group commit: writes that arrive while a request is in flight are sent together in the next one."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from threading import Lock
from typing import TYPE_CHECKING

from .http import JSON, SkeinError, Stop
from .nodes import TRANSIENT_CODES

if TYPE_CHECKING:
    from .client import Space

GROUP_CHARACTERS = 200_000
"""Maximum characters of the writes in one request. At four bytes each, they stay below `limits.deltaBytes`."""
GROUP_PREMISES = 64
"""Maximum entries that one request requires to exist, as in `limits.premises`."""
GROUP_FAILURES = TRANSIENT_CODES | {"peer_unreachable", "outcome_unknown"}
"""Failures that no single write has caused. Resending each write would repeat the wait, or apply the write twice."""


class _Write:
    is_done = False
    failure: BaseException | None = None
    otherwise: Sequence[Mapping[str, JSON]] = ()

    def __init__(
        self, operations: Sequence[Mapping[str, JSON]], based_on: Mapping[str, str], wait: str | None, is_followed: bool
    ) -> None:
        self.operations = operations
        self.based_on = based_on
        self.wait = "none" if is_followed else wait
        self.is_followed = is_followed


class GroupCommit:
    """Wraps a space, and batches the transactions of concurrent threads."""

    def __init__(self, space: Space) -> None:
        self._space = space
        self._sending = Lock()
        self._waiting: list[_Write] = []

    def transact(
        self,
        operations: Sequence[Mapping[str, JSON]],
        *,
        based_on: Mapping[str, str] | None = None,
        wait: str | None = None,
        is_followed: bool = False,
        otherwise: Sequence[Mapping[str, JSON]] = (),
    ) -> None:
        """
        Applies the operations atomically. `is_followed` declares that a later write is certain to follow, so the call
        may return before another thread has sent the operations; if they are then rejected, the preconditions of the
        later write fail too. After a `type_mismatch`, the operations in `otherwise` are tried instead, before any later
        write.
        """
        write = _Write(operations, based_on or {}, wait, is_followed)
        write.otherwise = otherwise
        self._waiting.append(write)
        # A queued write that is not `is_followed` has a waiting thread, which will flush the queue.
        while not write.is_done or (self._waiting and all(item.is_followed for item in self._waiting)):
            if not self._sending.acquire(blocking=not (write.is_done or is_followed)):
                return
            try:
                if self._waiting:
                    self._send(self._next_group())
            finally:
                self._sending.release()
        if write.failure is not None:
            raise write.failure

    def _next_group(self) -> list[_Write]:
        group: list[_Write] = []
        written: set[str] = set()
        premises: set[str] = set()
        size = 0
        while self._waiting:
            operations = self._waiting[0].operations
            size += len(str(operations)) if len(self._waiting) > 1 or group else 0
            # The node checks all preconditions before it writes anything, so a version check cannot share a group with
            # an earlier write to its key.
            based_on = self._waiting[0].based_on
            needs_new_group = any(key in written and version != "*" for key, version in based_on.items())
            premises.update(key for key in based_on.keys() - written if based_on[key] == "*")
            if group and (needs_new_group or size > GROUP_CHARACTERS or len(premises) > GROUP_PREMISES):
                break
            written.update(item["key"] for item in operations)
            group.append(self._waiting.pop(0))
        return group

    def _send(self, group: Sequence[_Write]) -> None:
        operations: list[Mapping[str, JSON]] = []
        written: set[str] = set()
        based_on: dict[str, str] = {}
        for write in group:
            # Skip the existence check for an entry that an earlier write in the group creates.
            based_on.update((key, version) for key, version in write.based_on.items() if key not in written)
            operations += write.operations
            written.update(operation["key"] for operation in write.operations)
        failure: BaseException | None = None
        try:
            # Stopping this thread's call must not abort the writes of other threads.
            with Stop().scope():
                options = {"wait": "none", "durability": "memory"}
                # Only list insertions would be duplicated by a retry.
                inserts = any(operation.get("values") for operation in operations)
                must_wait = any(write.wait != "none" for write in group)
                self._space.transact(
                    operations,
                    based_on=based_on,
                    **({} if must_wait else options),
                    idempotency_key=None if inserts else "",
                )
        except BaseException as error:
            failure = error
        # Resend the writes one by one to find the rejected one.
        if isinstance(failure, SkeinError) and failure.code not in GROUP_FAILURES and len(group) > 1:
            for write in group:
                self._send([write])
            return
        if isinstance(failure, SkeinError) and failure.code == "type_mismatch" and group[0].otherwise:
            group[0].operations, group[0].otherwise = group[0].otherwise, ()
            self._send(group)
            return
        for write in group:
            write.failure = failure
            write.is_done = True
