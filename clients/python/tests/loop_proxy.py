"""A proxy for the node in SKEIN_NODE on the caller's loop, so that a call that blocks the loop gets no response."""

import asyncio
import os
from contextlib import asynccontextmanager, suppress
from urllib.parse import urlsplit


@asynccontextmanager
async def proxy_on_this_loop():
    """Yields the proxy's address."""
    node = urlsplit(os.environ["SKEIN_NODE"])
    relays = {}

    async def copy(reader, writer):
        with suppress(ConnectionError):
            while data := await reader.read(65_536):
                writer.write(data)
        writer.close()

    async def relay(from_client, to_client):
        relays[asyncio.current_task()] = to_client
        from_node, to_node = await asyncio.open_connection(node.hostname, node.port)
        await asyncio.gather(copy(from_client, to_node), copy(from_node, to_client))

    server = await asyncio.start_server(relay, "127.0.0.1", 0)
    try:
        yield f"http://127.0.0.1:{server.sockets[0].getsockname()[1]}"
    finally:
        server.close()
        for to_client in relays.values():
            to_client.close()
        await asyncio.gather(*relays)
