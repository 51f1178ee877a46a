"""The client, with what concerns a node as a whole."""

import time
from collections.abc import Mapping, Sequence
from functools import cached_property
from typing import Any, Literal, Self

from .. import types
from .._arguments import names_of
from .._core import Core
from .._definition import SpaceDefinition
from .._errors import NotFoundError, ReplicationTimeoutError, invalid
from .._guidance import Guided
from .._protocol.calls import call_of
from .._scope import Scope
from .._values import omit_none
from . import driver
from .access import AsyncAccess, Peers, next_wait_ms, wait_parameter
from .conflicts import AsyncConflicts
from .memory import AsyncMemory
from .space import AsyncSpace


class AsyncClient(Guided):
    """A client for one or more nodes of a fleet. Any number of threads and event loops may use it."""

    def __init__(self, core: Core) -> None:
        self._core = core
        self.conflicts = AsyncConflicts(core)

    def __repr__(self) -> str:
        return f"<Skein client, {self.state}>"

    @property
    def state(self) -> Literal["connected", "disconnected", "closed"]:
        """While it is disconnected, the client dials again, and calls wait."""
        return "closed" if self._core.is_closed else self._core.last_event.kind

    @property
    def node(self) -> str | None:
        """The id of the node that was connected last."""
        return self._core.last_event.node

    @cached_property
    def memory(self) -> AsyncMemory:
        """The memory that all agents share."""
        return self.space("memory").memory

    def space(self, name: str, definition: SpaceDefinition | None = None) -> AsyncSpace:
        """
        Returns a handle to a space. The schemas, rules and indexes of `definition` are declared before the handle's
        first call, unless the space already has them, or has newer ones.
        """
        scope = Scope(self._core, name, _check_definition(definition))
        if definition is not None:
            driver.eagerly(AsyncAccess(scope).declare)
        return AsyncSpace(scope)

    async def call(self, operation: str, arguments: Mapping[str, Any] | None = None) -> Any:
        """Runs any operation of docs/reference/stream.md. Its arguments and response have the names of that page."""
        return await driver.request(self._core, call_of(operation, arguments or {}))

    async def spaces(self) -> list[types.SpaceStatus]:
        """Returns the spaces of the node that this client may see."""
        spaces: list[types.SpaceStatus] = []
        page: dict[str, Any] = {"cursor": None}
        while "cursor" in page:
            page = await self.call("spaces", omit_none(cursor=page["cursor"]))
            spaces += map(types.SpaceStatus, page["spaces"])
        return spaces

    async def space_names(self) -> list[str]:
        return [space.name for space in await self.spaces()]

    async def delete_space(self, name: str) -> bool:
        """Deletes a space on every node. Returns False if it does not exist."""
        try:
            await self.call("deleteSpace", {"space": name})
        except NotFoundError:
            return False
        for declared in list(self._core.declared.values()):
            declared.pop(name, None)
        self._core.own_writes.forget(name)
        return True

    async def drop_space(self, name: str, *, timeout_ms: int | None = None) -> str | None:
        """Removes a space from the connected node only. Returns the id of a member that has all of its writes."""
        response = await self.call("dropSpace", omit_none(space=name, timeoutMs=timeout_ms))
        return str(response["holder"]["node"]) if "holder" in response else None

    async def me(self) -> types.Identity:
        """Returns this client's identity and permissions, as the node sees them."""
        return types.Identity(await self.call("me"))

    async def status(self) -> types.NodeStatus:
        """Returns the state of the node and its peers."""
        return types.NodeStatus(await self.call("status"))

    async def verify(self, space: str | None = None) -> list[types.SpaceVerdict]:
        """Has the node compare its version vectors and Merkle roots with those of its peers."""
        response = await self.call("verify", omit_none(space=space))
        return [types.SpaceVerdict(verdict) for verdict in response["spaces"]]

    async def synced(
        self, *, peers: Peers = "all", timeout_ms: int = 10_000, spaces: Sequence[str] | None = None
    ) -> None:
        """Waits until the node and the peers have each other's changes. Raises `ReplicationTimeoutError`."""
        end = time.monotonic() + timeout_ms / 1000
        spaces = None if spaces is None else names_of(spaces)
        # Earlier writes may have followed `not_held` to other nodes.
        elsewhere = self._core.session(driver.loop()).served_by_holders()
        await self._synced(peers, end, None if spaces is None else [each for each in spaces if each not in elsewhere])
        for space in elsewhere:
            if spaces is None or space in spaces:
                await self._synced(peers, end, [space], at_holder_of=space)

    async def _synced(
        self, peers: Peers, end: float, spaces: list[str] | None, at_holder_of: str | None = None
    ) -> None:
        while True:
            call = call_of("synced", omit_none(spaces=spaces, wait=wait_parameter(peers), timeoutMs=next_wait_ms(end)))
            call.space, call.sees_own_writes = at_holder_of, False
            try:
                await driver.request(self._core, call)
                return
            except ReplicationTimeoutError:
                if next_wait_ms(end) <= 1:
                    raise

    async def close(self, *, timeout_ms: int = 5_000) -> None:
        """
        Rejects new calls, ends the watches, and waits up to `timeout_ms` for pending calls. Those then raise
        `ClosedError`, or `OutcomeUnknownError` if they have sent a write.
        """
        for session in self._core.close(timeout_ms):
            if session.loop is driver.loop():
                await driver.until(session.closed, lambda: session.is_closed)

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()


def _check_definition(definition: object) -> SpaceDefinition | None:
    if definition is None or isinstance(definition, SpaceDefinition):
        return definition
    raise invalid("a space definition must be the result of define_space(), as in define_space(schema=Model)")
