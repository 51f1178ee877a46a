"""What an editor knows of the results. It is never run: pyright and mypy check it, in strict mode."""

from typing import Any, Literal, assert_type

from pydantic import BaseModel
from skein_client import (
    AsyncReceipt,
    AsyncRow,
    AsyncTransaction,
    Receipt,
    RecordRead,
    Transaction,
    VersionMismatchError,
    connect,
    connect_async,
    define_space,
)


class Order(BaseModel):
    status: Literal["open", "paid"]


shop = define_space(
    schemas={"order/": Order},
    indexes=[{"prefix": "order/", "fields": ["status"]}],
    rules=[{"rule": "exclusive", "prefix": "order/", "field": "status", "values": [["open", "paid"]]}],
    last_write_wins=["updatedAt", {"key": "leader"}],
)


def pay(tx: Transaction) -> int:
    assert_type(tx.record("order/1").set(Order(status="paid")), Receipt)
    return tx.counter("paid").get().value


async def pay_async(tx: AsyncTransaction) -> int:
    await tx.record("order/1").set(Order(status="paid"))
    return (await tx.counter("paid").get()).value


def blocking() -> None:
    with connect(agent="ada") as client:
        space = client.space("shop", shop).as_(reason="a test", ttl_ms=1_000)
        assert_type(space.counter("n").incr() + space.count(), int)
        assert_type(space.set("tags").has("a"), bool)
        assert_type([entry.key for entry in space.entries()], list[str])
        assert_type(space.counter("n").get().value, int)
        assert_type(space.flag("on").get().value, bool)
        assert_type(space.text("plan").get().value, str)
        assert_type(space.text("plan").read(format="yjs"), bytes)
        assert_type(space.text("plan").delete(0, 1).changed, bool)
        assert_type(space.claim("lock").acquire(1_000).fence, int)
        assert_type(space.claim("lock").get().value.holder, str | None)
        assert_type(space.budget("tokens").reserve(1).id, str)
        assert_type(space.budget("tokens").get().value.available, int)
        assert_type(space.record("total").update(lambda total: {"n": total["n"] + 1 if total else 1}), RecordRead)
        assert_type(space.transact(pay, based_on={"policy": ""}), int)
        assert_type(space.transact(lambda tx: tx.receipt).entries[0].version, str)
        with space.claim("lock").hold() as hold:
            assert_type(hold.fence, int)
        for event in space.watch(prefix="order/"):
            if event.kind == "change":
                assert_type(event.key, str)
        for conflict in client.conflicts.list():
            choice = conflict.sides[0].name
            client.conflicts.resolve(conflict.id, revision=conflict.revision, choice={"kind": "pick", "side": choice})

        # Each of these is an error. Both checkers reject a suppression that is not needed.
        print(space.counter("n").get().vlaue)  # type: ignore
        space.as_(basedOn="")  # type: ignore
        space.counter("n").incr("1")  # type: ignore


async def with_asyncio() -> None:
    space = (await connect_async()).space("shop")
    assert_type(await space.set("tags").add("a"), AsyncReceipt)
    assert_type((await space.claim("lock").acquire(1_000)).fence, int)
    assert_type(await space.transact(pay_async), int)
    await space.transact(lambda tx: tx.counter("n").incr())
    card = await space.first(prefix="card/", where={"status": "todo"}, order_by="priority")
    assert_type(card, AsyncRow | None)
    try:
        if card:
            assert_type((await card.update({"status": "doing"})).without_turn, bool | None)
    except VersionMismatchError as error:
        assert_type(error.retryable, bool)
    async with connect_async() as client, client.space("shop").claim("lock").hold() as hold:
        assert_type(hold.is_lost, bool)
    async for event in space.watch(prefix="card/", where={"status": "todo"}, initial=True):
        if event.kind == "enter":
            assert_type(event.value, dict[str, Any])
