"""Writes of several threads in one request. While it is under way, the next ones gather."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from threading import Lock
from typing import TYPE_CHECKING

from .http import JSON, TEMPORARY, SkeinError, Stop

if TYPE_CHECKING:
    from .client import Space

GROUP_CHARACTERS = 200_000
"""Of the writes in one request. Each takes at most four bytes, so they stay below `limits.deltaBytes`."""


class _Write:
    is_done = False
    failure: BaseException | None = None
    otherwise: Sequence[Mapping[str, JSON]] = ()

    def __init__(self, operations: Sequence[Mapping[str, JSON]], wait: str | None, is_followed: bool) -> None:
        self.operations = operations
        self.wait = "none" if is_followed else wait
        self.is_followed = is_followed


class GroupCommit:
    """A space whose transactions travel together."""

    def __init__(self, space: Space) -> None:
        self._space = space
        self._sending = Lock()
        self._waiting: list[_Write] = []

    def transact(
        self,
        operations: Sequence[Mapping[str, JSON]],
        *,
        wait: str | None = None,
        is_followed: bool = False,
        otherwise: Sequence[Mapping[str, JSON]] = (),
    ) -> None:
        """
        Does these operations together, or none. If a later write follows them in any case, the call may return while
        another thread is about to send them. If they are refused then, the conditions of the later one fail too.
        If a condition fails, the operations `otherwise` are tried in their place, before any later write.
        """
        write = _Write(operations, wait, is_followed)
        write.otherwise = otherwise
        self._waiting.append(write)
        # Another thread sends its own writes at the latest.
        while not write.is_done or (self._waiting and all(one.is_followed for one in self._waiting)):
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
        size = 0
        while self._waiting:
            operations = self._waiting[0].operations
            size += len(str(operations)) if len(self._waiting) > 1 or group else 0
            # The node checks all conditions before it writes anything.
            is_late = any(one["key"] in written and one.get("ifMatch", "*") != "*" for one in operations)
            if group and (is_late or size > GROUP_CHARACTERS):
                break
            written.update(one["key"] for one in operations)
            group.append(self._waiting.pop(0))
        return group

    def _send(self, group: Sequence[_Write]) -> None:
        operations: list[Mapping[str, JSON]] = []
        written: set[str] = set()
        for operation in (operation for write in group for operation in write.operations):
            # An entry that an earlier write of the group makes will be there.
            if operation.get("ifMatch") != "*" or operation["key"] not in written:
                operations.append(operation)
                written.add(operation["key"])
        failure: BaseException | None = None
        try:
            # A call that is told to stop must not end those of other threads.
            with Stop().covers():
                options = {"wait": "none", "durability": "memory"}
                # Only what is inserted into a list would be there twice after a repeated request.
                inserts = any(operation.get("values") for operation in operations)
                is_needed = any(write.wait != "none" for write in group)
                self._space.transact(
                    operations, **({} if is_needed else options), idempotency_key=None if inserts else ""
                )
        except BaseException as refusal:
            failure = refusal
        # A busy node refuses all of them, and each attempt takes as long as the client waits for a node.
        if isinstance(failure, SkeinError) and failure.code not in TEMPORARY and len(group) > 1:
            for write in group:
                self._send([write])
            return
        if isinstance(failure, SkeinError) and failure.code == "version_mismatch" and group[0].otherwise:
            group[0].operations, group[0].otherwise = group[0].otherwise, ()
            self._send(group)
            return
        for write in group:
            write.failure = failure
            write.is_done = True
