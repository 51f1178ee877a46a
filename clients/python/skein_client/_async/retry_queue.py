"""
Lets the rejected transactions of one session run again one at a time, if they share an entry that one of them writes.
The queue only saves work: every commit is checked all the same. `src/crdt/handles/retry-queue.ts` has the reasons.
"""

from __future__ import annotations

from collections.abc import Callable, Hashable

from .._protocol.calls import Stop
from .._run import Run
from .._scope import Scope
from . import driver

_queues: dict[Hashable, dict[AsyncRetryPlace, bool]] = {}
"""The places for each contended entry in order, and whether they write it. Only their session's loop changes them."""


class AsyncRetryPlace:
    """A place joins the queues of all its entries at once and waits only for earlier ones, so there is no deadlock."""

    def __init__(self, scope: Scope, run: Run) -> None:
        self.is_held = False
        self.is_writer = bool(run.writes)
        self._session = scope.core.session(driver.loop())
        # A local transaction must not wait behind one that waits for other nodes.
        self._keys = {(self._session, scope.local, scope.space, key): writes for key, writes in run.keys().items()}
        self._blocked = set(self._keys)
        self._reached = Stop()
        self._cancel_timer: Callable[[], None] = lambda: None

    @property
    def is_contended(self) -> bool:
        """Whether `join` would have to wait."""
        queues = ((_queues.get(key), writes) for key, writes in self._keys.items())
        return any(queue and (writes or any(queue.copy().values())) for queue, writes in queues)

    async def join(self) -> None:
        """Waits until no earlier transaction is in the way. A place can join only once."""
        self.is_held = True
        driver.post(self._session, AsyncRetryPlace._add, self)
        await driver.until(self._reached, self._reached.is_set)

    def leave_after(self, seconds: float) -> None:
        """Replaces any earlier time limit."""
        if self.is_held:
            driver.post(self._session, self._set_timer, seconds)

    def leave(self) -> None:
        if self.is_held:
            self.is_held = False
            driver.post(self._session, AsyncRetryPlace._remove, self)

    def _set_timer(self, seconds: float) -> None:
        self._cancel_timer()
        self._cancel_timer = self._session.loop.call_later(seconds, self._remove).cancel

    def _add(self) -> None:
        for key, writes in self._keys.items():
            _queues.setdefault(key, {})[self] = writes
        self._advance()

    def _remove(self) -> None:
        self.is_held = False
        self._cancel_timer()
        for key in self._keys:
            queue = _queues.get(key, {})
            if queue.pop(self, None) is not None and not queue:
                del _queues[key]
        self._advance()

    def _advance(self) -> None:
        """Unblocks the head of each queue: one writer, or the readers before the first writer."""
        for key in self._keys:
            for at, (place, writes) in enumerate(_queues.get(key, {}).items()):
                if key in place._blocked and (at == 0 or not writes):
                    place._blocked.remove(key)
                    if not place._blocked:
                        place._reached.set()
                if writes:
                    break
