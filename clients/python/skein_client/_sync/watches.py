# Generated from _async/watches.py by `npm run docs`. Do not edit.
"""The reader's side of a watch."""

import os
from collections.abc import Callable, Mapping
from typing import Any, Self

from .._core import Core
from .._errors import SkeinError, UnavailableError, error_of
from .._generated_types import EntryChanged, WatchEvent, WatchGap
from .._guidance import Guided
from .._protocol.calls import call_of
from .._protocol.subscriptions import Changes, Event, Subscription
from .._scope import Scope
from .._values import dumps, loads, omit_none
from . import driver

_VALUE_RETRY_S = 0.25
"""The pause before the value of an event is requested again from a node that could not serve it."""


class Watch[E](Guided):
    """
    An iterator of events, which resumes after a lost connection. It starts at the call, and ends with `close`, with its
    `with` block, with its client, or when nothing refers to it any more.
    """

    _subscription: Subscription | None = None

    def __init__(
        self, core: Core, kind: type[Subscription], arguments: Mapping[str, Any], convert: Callable[[Event], E]
    ) -> None:
        self._core = core
        self._kind = kind
        self._arguments: dict[str, Any] = loads(dumps(omit_none(**arguments)))
        self._convert = convert
        self._pid = os.getpid()
        self._is_closed = False
        self._taken: Event | None = None
        """An event whose value is being fetched. It is kept in case that wait is cancelled."""
        # The session would have no caller to whom it could report a request that is too large.
        call_of("watch", self._arguments)
        if driver.can_start():
            self._start()
        driver.eagerly(self.ready)

    def _start(self) -> Subscription:
        if self._pid != os.getpid():
            raise error_of("closed", "a watch does not survive a fork: start it in this process")
        if self._subscription is None:
            session = self._core.session(driver.loop())
            self._subscription = self._kind(session, self._arguments)
            driver.post(session, session.subscribe, self._subscription)
        return self._subscription

    def ready(self) -> None:
        """Waits until the node has started the watch, and so reports every later change of any client."""
        subscription = self._start()
        driver.until(subscription.changed, lambda: subscription.is_ready or subscription.is_over)
        if subscription.error is not None and not subscription.is_ready:
            raise _copy_of(subscription.error)

    def close(self) -> None:
        """Ends the watch, and the loop that reads it. Any thread may call this."""
        self._is_closed = True
        if self._subscription is not None:
            self._subscription.close()

    def __iter__(self) -> Self:
        return self

    def __next__(self) -> E:
        while not self._is_closed:
            subscription = self._start()
            is_over = subscription.is_over
            if (event := self._taken or subscription.take()) is not None:
                return self._convert(self._with_value(event))
            if is_over and subscription.error is not None:
                raise _copy_of(subscription.error)
            if is_over:
                break
            driver.until(subscription.changed, lambda: bool(subscription.events) or subscription.is_over)
        raise StopIteration

    def _with_value(self, event: Event) -> Event:
        """The node omits the values of documents and large entries."""
        if not self._arguments.get("values") or event["kind"] != "change" or event["deleted"] or "value" in event:
            return event
        self._taken = event
        query = omit_none(space=event["space"], key=event["key"], type=event.get("type"), local=True)
        while not self._is_closed:
            try:
                event["value"] = (driver.request(self._core, call_of("get", query))).get("value")
                break
            except UnavailableError as error:
                if not error.retryable:
                    raise
                driver.sleep(_VALUE_RETRY_S)
            except SkeinError as error:
                if error.code not in ("not_found", "type_mismatch", "response_too_large", "too_large", "closed"):
                    raise
                break
        self._taken = None
        return event

    def __enter__(self) -> Self:
        self.ready()
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def __del__(self) -> None:
        self.close()


def watch_changes(scope: Scope, **arguments: Any) -> Watch[WatchEvent]:
    change = EntryChanged if arguments.get("values") else _ChangeWithoutValue

    def event_of(event: Event) -> WatchEvent:
        return WatchGap(event) if event["kind"] == "gap" else change(event)

    return Watch(scope.core, Changes, {"space": scope.space, **arguments}, event_of)


class _ChangeWithoutValue(EntryChanged):
    def __dir__(self) -> list[str]:
        return [name for name in super().__dir__() if name != "value"]

    def __getattribute__(self, name: str) -> Any:
        if name == "value" and not self.deleted:
            raise TypeError("this watch carries no values: add the option, as in watch(prefix, values=True)")
        return super().__getattribute__(name)


def _copy_of(error: SkeinError) -> SkeinError:
    return error_of(error.code, error.message, error.details)
