"""Uses both installed clients on the node at the address in its argument, and prints the versions of its packages."""

import asyncio
import platform
import sys
from importlib.metadata import version
from importlib.util import find_spec

from skein_client import SchemaViolationError, VersionMismatchError, connect, connect_async, define_space, types

node = sys.argv[1]
packages = ["websockets"]


def use_blocking_client():
    with connect(node, agent="ada") as client:
        space = client.space("smoke")
        with space.watch("card/") as changes:
            space.record("card/1").set({"status": "todo"})
            assert isinstance(next(changes), types.EntryChanged)
        stale = space.record("card/1").get()
        space.first("card/", where={"status": "todo"}).update({"status": "doing"})
        try:
            stale.update({"status": "lost"})
        except VersionMismatchError:
            return
        raise AssertionError("a stale update was accepted")


async def use_asyncio_client():
    async with connect_async(node, agent="bob") as client:
        space = client.space("smoke")
        async with space.claim("deploy").hold(), space.watch_key("visits") as changes:
            await asyncio.gather(*(space.counter("visits").incr() for _ in range(100)))
            assert (await anext(changes)).agent == "bob"
        assert (await space.counter("visits").get()).value == 100


def use_schemas():
    from pydantic import BaseModel

    class Order(BaseModel):
        total: float

    with connect(node) as client:
        client.space("shop", define_space(schema=Order)).record("order").set(Order(total=40))
        try:
            client.space("shop").record("order").set({"total": "much"})
        except SchemaViolationError:
            return
        raise AssertionError("the node has accepted an invalid order")


use_blocking_client()
asyncio.run(use_asyncio_client())
if find_spec("pydantic"):
    use_schemas()
    packages.append("pydantic")
print(", ".join([f"Python {platform.python_version()}", *(f"{name} {version(name)}" for name in packages)]))
