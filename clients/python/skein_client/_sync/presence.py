# Generated from _async/presence.py by `npm run docs`. Do not edit.
"""Short-lived values that agents publish about themselves, which are never stored."""

import builtins
from collections.abc import Generator
from contextlib import suppress
from functools import partial

from .. import types
from .._errors import SkeinError
from .._guidance import Guided
from .._leases import DEFAULT_LEASE_MS, renew_forever
from .._protocol.calls import Call, call_of
from .._protocol.subscriptions import Event, PresenceChanges
from .._values import JsonForm, Value, json_of, omit_none
from . import driver
from .access import Access
from .blocks import block
from .watches import Watch


class Presence(Guided):
    def __init__(self, access: Access) -> None:
        self._access = access

    def set(self, value: Value, *, ttl_ms: int | None = None) -> None:
        """Publishes a value for this agent, for 30 s or `ttl_ms`."""
        self._access.send(self._publication(value, ttl_ms))

    def clear(self) -> None:
        self._access.request("setPresence", agent=self._access.scope.agent)

    @block
    def keep(self, value: Value, *, ttl_ms: int = DEFAULT_LEASE_MS) -> Generator[None]:
        """Publishes a value for the duration of a `with` block."""
        publication = partial(self._publication, JsonForm(json_of(value)), ttl_ms)
        self._access.send(publication())
        try:
            with driver.background(partial(renew_forever, self._access.scope.core, publication, ttl_ms)):
                yield
        finally:
            # A value that is not withdrawn expires.
            with suppress(SkeinError):
                self.clear()

    def list(self) -> builtins.list[types.Presence]:
        """Returns the agents that are present, on all nodes."""
        response = self._access.find("listPresence")
        return [types.Presence(agent) for agent in response["present"]] if response else []

    def watch(self) -> Watch[types.PresenceEvent]:
        """First lists the agents that are present, and then reports arrivals and departures."""
        scope = self._access.scope
        return Watch(scope.core, PresenceChanges, {"space": scope.space, "presence": True}, _event_of)

    def _publication(self, value: Value, ttl_ms: int | None) -> Call:
        scope = self._access.scope
        return call_of("setPresence", {"value": value, **omit_none(space=scope.space, agent=scope.agent, ttlMs=ttl_ms)})


def _event_of(event: Event) -> types.PresenceEvent:
    if event["kind"] == "snapshot":
        return types.PresenceSnapshot(event)
    return types.PresenceUpdate(event) if event["kind"] == "update" else types.PresenceLeave(event)
