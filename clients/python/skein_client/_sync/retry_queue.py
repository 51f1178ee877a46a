# Generated from _async/retry_queue.py by `npm run docs`. Do not edit.
"""
Lets the rejected transactions of one session run again one at a time, if they share an entry that one of them writes.
The queue only saves work: every commit is checked all the same. `src/handles/retry-queue.ts` has the reasons.
"""

from collections.abc import Callable, Hashable
from itertools import islice
from weakref import WeakKeyDictionary

from .._generated import FOLLOWER_KEYS
from .._protocol.calls import Stop
from .._run import Run
from .._scope import Scope
from . import driver

_MAX_QUICK_RUN_S = 0.25
_OVERRUN_FACTOR = 3
_MAX_COMMIT_HOLD_S = 2.0
_MAX_RUNS_IN_PLACE = 3
_MAX_HOT_ENTRIES = 64

_hot_entries: WeakKeyDictionary[object, tuple[tuple[str, str], ...]] = WeakKeyDictionary()
"""By client, the entries on which its last transaction had to run again before it could write, oldest first."""
_queues: dict[Hashable, dict[RetryPlace, bool]] = {}
"""The places for each contended entry in order, and whether they write it. Only their session's loop changes them."""


class RetryPlace:
    """A place joins the queues of all its entries at once and waits only for earlier ones, so there is no deadlock."""

    def __init__(self, scope: Scope, run: Run, is_slow: bool) -> None:
        self.is_held = False
        self.is_slow = is_slow
        self.is_writer = bool(run.writes)
        self.entries = run.keys()
        self._session = scope.core.session(driver.loop())
        # A local transaction must not wait behind one that waits for other nodes.
        queue = (self._session, scope.local, scope.space, is_slow)
        self._keys = {(queue, key): writes for key, writes in self.entries.items()}
        self._blocked = set(self._keys)
        self._reached = Stop()
        self._cancel_timer: Callable[[], None] = lambda: None

    @property
    def is_contended(self) -> bool:
        """Whether `join` would have to wait."""
        queues = ((_queues.get(key), writes) for key, writes in self._keys.items())
        return any(queue and (writes or any(queue.copy().values())) for queue, writes in queues)

    def join(self) -> None:
        """Waits until no earlier transaction is in the way. A place can join only once."""
        self.is_held = True
        driver.post(self._session, RetryPlace._add, self)
        driver.until(self._reached, self._reached.is_set)

    def followers(self) -> dict[str, list[str]]:
        """Returns the keys of the first transactions that wait only for this one, or for each other."""
        rivals = {
            place: None
            for key, writes in (self._keys.items() if self.is_held else ())
            for place, also_writes in islice(_queues.get(key, {}).copy().items(), FOLLOWER_KEYS)
            if place is not self and (writes or also_writes)
        }
        chain: set[RetryPlace] = {self}
        keys: list[tuple[str, bool]] = []
        for place in rivals:
            chain.add(place)
            others = (key for key, writes in place._keys.items() if writes and not self._keys.get(key))
            firsts = {next(iter(_queues.get(key, {}).copy()), place) for key in others}
            if len(keys) + len(place.entries) > FOLLOWER_KEYS or not firsts <= chain:
                break
            keys += place.entries.items()
        written = {key for key, writes in keys if writes}
        return {"written": sorted(written), "read": sorted({key for key, _ in keys} - written)}

    def leave_after(self, seconds: float) -> None:
        """Replaces any earlier time limit."""
        if self.is_held:
            driver.post(self._session, self._set_timer, seconds)

    def leave(self) -> None:
        if self.is_held:
            self.is_held = False
            driver.post(self._session, RetryPlace._remove, self)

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


class Retries:
    """The way of one transaction through the queues."""

    def __init__(self, scope: Scope) -> None:
        self._scope = scope
        self._run_s = 0.0
        self._runs_in_place = 0
        self._place: RetryPlace | None = None
        self._shield: RetryPlace | None = None
        """The place of a slow transaction among the quick ones, once it has lost a run in its own queue."""

    @property
    def _is_slow(self) -> bool:
        return self._run_s >= _MAX_QUICK_RUN_S

    def ran(self, run: Run, run_s: float) -> None:
        """Waits until the run may be committed, and sets its `retry`."""
        self._run_s = run_s
        if self._place is None:
            place = RetryPlace(self._scope, run, self._is_slow)
            hot = _hot_entries.get(self._scope.core, ())
            if not place.is_contended and not any(name in hot for name in self._names_of(place.entries)):
                return
            self._place = place
            place.join()
        elif self._place.is_slow and not self._is_slow:
            # In a burst, the first runs of quick functions seem slow.
            self._join(run)
        run.retry = None if self._is_slow else self._place.followers()
        # The losers of a race, which now decline, can have their reads checked together.
        if self._place.is_writer and not run.writes:
            self.leave()
        else:
            self._leave_after(_MAX_COMMIT_HOLD_S)

    def rejected(self, run: Run) -> None:
        """Waits until the function may run again."""
        place = self._place
        if self._shield is not None:
            self._shield.leave()
        has_place = place is not None and place.is_held and place.is_slow == self._is_slow
        if not has_place or self._runs_in_place == _MAX_RUNS_IN_PLACE:
            self._join(run)
        elif self._is_slow and self._runs_in_place > 0 and self._shield is None:
            self._shield = RetryPlace(self._scope, run, is_slow=False)
            self._shield.join()
        self._runs_in_place += 1
        self._leave_after(_MAX_QUICK_RUN_S + _OVERRUN_FACTOR * self._run_s)

    def committed(self, run: Run) -> None:
        if self._place is None:
            return
        own = set(self._names_of(self._place.entries))
        others = [name for name in _hot_entries.get(self._scope.core, ()) if name not in own]
        contended = self._names_of(run.keys()) if self._runs_in_place > 0 else []
        _hot_entries[self._scope.core] = (*others, *contended)[-_MAX_HOT_ENTRIES:]

    def leave(self) -> None:
        for place in filter(None, (self._place, self._shield)):
            place.leave()

    def _join(self, run: Run) -> None:
        self.leave()
        self._place, self._runs_in_place = RetryPlace(self._scope, run, self._is_slow), 0
        self._place.join()

    def _leave_after(self, seconds: float) -> None:
        for place in filter(None, (self._place, self._shield)):
            place.leave_after(seconds)

    def _names_of(self, entries: dict[str, bool]) -> list[tuple[str, str]]:
        return [(self._scope.space, key) for key, writes in entries.items() if writes]
