"""Creates clients."""

from collections.abc import Callable, Generator, Sequence
from typing import Any, Self

from ._async.client import AsyncClient
from ._core import DEFAULT_TIMEOUT_MS, Address, ClientEvent, Core
from ._protocol.nodes import Token
from ._sync.client import Client


def connect(
    node: str | Sequence[Address] | None = None,
    *,
    token: Token | None = None,
    agent: str | None = None,
    timeout_ms: int = DEFAULT_TIMEOUT_MS,
    on_event: Callable[[ClientEvent], object] | None = None,
) -> Client:
    """
    Connects to the node at an address (`http://host:port`, `https:` or `unix:/path/of/node.sock`), or to the first of
    several that responds. The client moves to the next when its node fails, or does not hold a space.

    Without `node`, it uses SKEIN_NODE or else the node that the `skein` command uses here, with SKEIN_TOKEN and
    SKEIN_AGENT. A `node` that is in SKEIN_NODE, is this user's own or is a socket gets SKEIN_TOKEN too. An empty token
    is an error. Without a token, a node of this user is reached through its socket, and `agent` names the writer. By
    default that is a random name, so that two clients are two agents.

    `connect` and each later call wait up to `timeout_ms` for a node that can answer. With 0, `connect` returns
    immediately, and calls wait for the default time.
    """
    core = Core(node, token, agent, timeout_ms, on_event)
    client = Client(core)
    if timeout_ms > 0:
        try:
            core.nodes[0].locate()
            client.me()
        except BaseException:
            core.close(0)
            raise
    return client


class ConnectingClient(AsyncClient):
    """A client that connects when it is awaited, when its `async with` block begins, or with its first call."""

    def __init__(self, core: Core, waits: bool) -> None:
        super().__init__(core)
        self._waits = waits

    def __await__(self) -> Generator[Any, None, AsyncClient]:
        return self.__aenter__().__await__()

    async def __aenter__(self) -> Self:
        try:
            if self._waits:
                await self.me()
        except BaseException:
            self._core.close(0)
            raise
        return self


def connect_async(
    node: str | Sequence[Address] | None = None,
    *,
    token: Token | None = None,
    agent: str | None = None,
    timeout_ms: int = DEFAULT_TIMEOUT_MS,
    on_event: Callable[[ClientEvent], object] | None = None,
) -> ConnectingClient:
    """Like `connect`, for asyncio: `client = await connect_async()`, or `async with connect_async() as client`."""
    return ConnectingClient(Core(node, token, agent, timeout_ms, on_event), waits=timeout_ms > 0)
