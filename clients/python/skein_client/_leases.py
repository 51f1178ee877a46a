"""Keeps claims, presence and tasks alive. These coroutines run on the session's loop, also for the blocking handles."""

import asyncio
import time
from collections.abc import Callable, Mapping
from contextlib import suppress
from typing import Any

from ._async import driver
from ._core import Core, log
from ._errors import SkeinError, StaleFenceError, error_of
from ._protocol.calls import Call
from ._protocol.subscriptions import Changes
from ._scope import Scope

DEFAULT_LEASE_MS = 30_000
"""
As in `src/base/lease-timing.ts`, like the fractions of a lease after which it is renewed, or a renewal is retried.
"""
_RENEW_AFTER = 1 / 3
_RETRY_AFTER = 1 / 12

_BOOT_TIME: int | None = getattr(time, "CLOCK_BOOTTIME", None)


def lease_clock() -> float:
    """Returns monotonic seconds, which on Linux also advance while the host is suspended."""
    return time.monotonic() if _BOOT_TIME is None else time.clock_gettime(_BOOT_TIME)


async def renew_forever(
    core: Core, renewal: Callable[[], Call], lease_ms: float, on_lost: Callable[[SkeinError], object] | None = None
) -> None:
    """Repeats a call well before each lease ends, until it is cancelled or the lease is lost."""
    while not core.is_closed:
        await asyncio.sleep(lease_ms * _RENEW_AFTER / 1000)
        try:
            await driver.request(core, renewal())
        except SkeinError as error:
            if isinstance(error, StaleFenceError) and on_lost is not None:
                on_lost(error)
                return
            log.warning("a lease was not renewed: %s", error)


class Hold:
    """A claim that is being held."""

    def __init__(self, key: str, acquired: Mapping[str, Any], until: float) -> None:
        self.key = key
        self.holder: str = acquired["result"]["holder"]
        self.fence: int = acquired["result"]["fence"]
        """The fencing token. Pass it to what the work changes, and to `claim.check` in a transaction."""
        self.without_turn: bool = acquired.get("withoutTurn") is True
        """True if the claim was acquired without its turn. False does not rule out a second holder."""
        self._until = until
        self._granted: Mapping[str, Any] = acquired["result"]
        self._loss: str | None = None

    @property
    def is_lost(self) -> bool:
        """Whether the claim has been taken, or has not been renewed in time. The work must then stop."""
        return self._loss is not None or lease_clock() >= self._until


class ClaimLease(Hold):
    """
    The time to live is measured from just before each request. `src/handles/with-claim.ts` has the same rules.
    """

    def error(self) -> SkeinError:
        message = f"fence {self.fence} of {self.key} was lost: {self._loss or 'it could not be renewed in time'}"
        return error_of("stale_fence", message, {"fence": self.fence})

    async def keep(self, scope: Scope, ttl_ms: int, on_lost: Callable[[SkeinError], object]) -> None:
        """Renews and watches the claim until it is lost."""
        guards = [asyncio.ensure_future(each) for each in (self._renew(scope, ttl_ms), self._watch(scope))]
        try:
            while not self.is_lost:
                running = [guard for guard in guards if not guard.done()]
                await asyncio.wait(running, timeout=self._until - lease_clock(), return_when=asyncio.FIRST_COMPLETED)
            on_lost(self.error())
        finally:
            for guard in guards:
                guard.cancel()

    async def _renew(self, scope: Scope, ttl_ms: int) -> None:
        ttl_s = ttl_ms / 1000
        await asyncio.sleep(self._until - ttl_s * (1 - _RENEW_AFTER) - lease_clock())
        while not self.is_lost:
            requested = lease_clock()
            try:
                arguments = {"fence": self.fence, "ttlMs": ttl_ms}
                renewed = await driver.request(scope.core, scope.entry_call(self.key, "claim", "renew", arguments))
            except StaleFenceError:
                self._loss = "another agent acquired it"
            except SkeinError:
                await asyncio.sleep(ttl_s * _RETRY_AFTER)
            else:
                self._granted = renewed["result"]
                # The work may already have seen the claim expire.
                if not self.is_lost:
                    self._until = requested + ttl_s
                await asyncio.sleep(requested + ttl_s * _RENEW_AFTER - lease_clock())

    async def _watch(self, scope: Scope) -> None:
        # If the watch fails, the next renewal detects a loss.
        with suppress(SkeinError):
            session = scope.core.session(driver.loop())
            changes = Changes(session, {"space": scope.space, "key": self.key})
            session.subscribe(changes)
            try:
                while not changes.is_over:
                    read = await driver.request(scope.core, scope.call("get", key=self.key, type="claim"))
                    claim = read["value"]
                    # Agents that acquire a claim concurrently on different nodes get the same fence.
                    if (claim["holder"], claim["fence"]) != (self.holder, self.fence):
                        self._loss = "it was released" if claim["holder"] is None else f"{claim['holder']} holds it"
                        return
                    # They may also have the same name. Only the node knows which of them has prevailed.
                    if read.get("concurrent") or claim["until"] != self._granted["until"]:
                        check = scope.entry_call(self.key, "claim", "check", {"fence": self.fence})
                        await driver.request(scope.core, check)
                    await driver.until(changes.changed, lambda: bool(changes.events) or changes.is_over)
                    while changes.take() is not None:
                        pass
                if changes.error is None:
                    self._loss = "its client was closed, or its space deleted"
            except StaleFenceError as error:
                self._loss = str(error)
            finally:
                changes.close()
