"""`SkeinStore` against LangGraph's own stores, on seeded random calls. Ends with a line of JSON for frameworks.ts."""

import asyncio
import time
import traceback
from dataclasses import dataclass
from datetime import UTC, date, datetime
from enum import Enum
from functools import partial
from random import Random
from uuid import UUID

from langgraph.graph import START, StateGraph
from langgraph.store.memory import InMemoryStore
from langgraph.store.sqlite import SqliteStore
from ours import client, counts, new_space, tell
from skein_client import _texts
from skein_client.langgraph import SkeinStore

SEEDS = range(6)
CALLS = 150


class Colour(Enum):
    RED = "red"


@dataclass
class Point:
    x: int


def nested(depth):
    return {"in": nested(depth - 1)} if depth else {"n": 1}


NAMESPACES = [("users",), ("users", "ada"), ("usersof",), ("docs", "ada", "x"), ("a b/c", "ü")]
KEYS = ["k", "", "/a/b.md", 7, "long " * 200]
JSON_VALUES = [
    {},
    {"text": "dark mode", "n": 1, "s": "2026-01-05"},
    {"s": "2026-11-30", "n": 10, "list": [{"zz": 1.0, "a": 2}, "tea"], "deep": {"n": 1}},
    {"n": 2.0, "text": '"1" [skein:json]', "in": {"$base64": "AA=="}},
    {"n": 3, "id": 1234567890123456789, "ids": [-(2**63), {"$base64": "AA=="}], "float": 1e18},
    {"": 1, "a.b": {".skein/path": 2}, "[skein:value]": {"n": 1}, "n": 9},
    {"n": 1, "in": {"__proto__": 1}, "names": {"x" * 1100: 1}, "deep": nested(40)},
]
CONVERTED_VALUES = [
    {"at": datetime(2026, 1, 5, 1, 2, 3, 4, UTC), "naive": datetime(2026, 1, 5), "day": date(2026, 1, 5)},
    {"id": UUID(int=7), "pair": (1, 2), "colour": Colour.RED, "point": Point(1), "nan": float("nan")},
]
FILTERS = [None, None, {"n": 1}, {"n": {"$eq": 2}}, {"text": "dark mode"}, {"s": None}, {"id": 1234567890123456789}]
SQL_FILTERS = [
    *FILTERS[:-1],
    {"n": {"$gt": 2, "$lte": 10}},
    {"n": {"$ne": 1}},
    {"s": {"$gte": "2026-02"}},
    {"deep.n": 1},
]


def embed(texts):
    """Counts characters, so that different texts have different scores."""
    return [[sum(ord(each) % 16 == at for each in text) + 0.5 for at in range(16)] for text in texts]


def comparable(answer):
    """Fields in their order and with their types. Items by their place, since the stock stores differ in order."""
    if isinstance(answer, list):
        return answer if all(isinstance(each, tuple) for each in answer) else sorted(map(comparable, answer))
    if answer is None:
        return None
    score = getattr(answer, "score", None)
    return repr((type(answer), answer.namespace, answer.key, answer.value, score and round(score, 4)))


async def compare(seed, reference, values, filters, index):
    """`reference` returns the stock store for the present items. All calls are of one task, and so of one reader."""
    random, ours, puts = Random(seed), SkeinStore(new_space(), index=index), {}
    for _ in range(CALLS):
        place = (random.choice(NAMESPACES), random.choice(KEYS))
        search = {"query": random.choice([None, "dark", "Who am I?"]), "filter": random.choice(filters), "limit": 100}
        listing = {
            "prefix": random.choice([None, ("users",), ("*", "ada")]),
            "suffix": random.choice([None, None, ("ada",)]),
            "max_depth": random.choice([None, 1, 2]),
            "offset": random.choice([0, 1]),
        }
        put = ("put", (*place, random.choice(values), random.choice([None, None, False, ["s", "list[*]"]])), {})
        prefix = place[0][: random.randrange(3)]
        calls = [put, put, ("delete", place, {}), ("get", place, {}), ("search", (prefix,), search)]
        name, arguments, options = random.choice([*calls, ("list_namespaces", (), listing)])
        if random.random() < 0.2:
            found = await getattr(ours, f"a{name}")(*arguments, **options)
        else:
            found = getattr(ours, name)(*arguments, **options)
        if name == "put":
            puts[place] = arguments
        elif name == "delete":
            puts.pop(place, None)
        else:
            wanted = getattr(reference(puts.values()), name)(*arguments, **options)
            assert comparable(found) == comparable(wanted), (seed, name, arguments, options)
    for query in (None, "dark"):
        whole = ours.search((), query=query, limit=100)
        assert ours.search((), query=query, limit=3) + ours.search((), query=query, limit=100, offset=3) == whole
        ranks = [item.score or -1 if query else item.updated_at for item in whole]
        assert ranks == sorted(ranks, reverse=True)


def filled(store, puts):
    """The stock stores keep the embeddings of earlier values, and `InMemoryStore` empty namespaces, so each is new."""
    for arguments in puts:
        store.put(*arguments)
    return store


def like_sqlite(seed):
    with SqliteStore.from_conn_string(":memory:") as store:

        def reference(puts):
            store.setup()
            store.conn.execute("DELETE FROM store")
            return filled(store, puts)

        asyncio.run(compare(seed, reference, JSON_VALUES + CONVERTED_VALUES, SQL_FILTERS, None))


def like_in_memory(seed):
    index = {"dims": 16, "embed": embed, "fields": [None, ["text", "n"]][seed % 2]}
    filters = [*FILTERS, {"deep": {"n": 1}}]
    asyncio.run(compare(seed, lambda puts: filled(InMemoryStore(index=index), puts), JSON_VALUES, filters, index))


def embeds_once():
    space, texts = new_space(), []
    new_store = partial(SkeinStore, space, index={"dims": 16, "embed": lambda more: texts.extend(more) or embed(more)})
    ada, bob = new_store(), new_store()
    ada.put(("n",), "k", {"a": "one", "b": "one"})

    def overtaken(_state) -> None:
        bob.get(("n",), "k")
        ada.put(("n",), "k", {"a": "two", "b": "one"})
        bob.put(("n",), "k", {"a": "one", "b": "two"})

    StateGraph(dict).add_node(overtaken).add_edge(START, "overtaken").compile().invoke({})
    texts.clear()
    merged = '{"a": "two", "b": "two"}'
    assert [round(new_store().search(("n",), query=merged)[0].score, 6) for _ in range(2)] == [1, 1]
    assert texts == [merged] * 3, "two queries, and the merged value once"


def expires():
    space = new_space()
    store = SkeinStore(space, ttl={"default_ttl": 100})
    store.put(("n",), "brief", {"a": 1}, ttl=1e-6)
    while store.get(("n",), "brief", refresh_ttl=False):
        time.sleep(0.01)
    store.put(("n",), "k", {"a": 1})
    first = next(space.memory.list("n")).expires
    # Most of its time has passed.
    space.as_(ttl_ms=600_000).record("memory/n//k").set(space.record("memory/n//k").get().value)
    store.get(("n",), "k", refresh_ttl=False)
    assert next(space.memory.list("n")).expires < first
    store.get(("n",), "k")
    assert next(space.memory.list("n")).expires >= first
    store.put(("n",), "k", {"a": 2}, ttl=None)
    assert next(space.memory.list("n")).expires is None
    assert not list(client.conflicts.list(space=space.name))


def large_values():
    space = new_space()
    store = SkeinStore(space)
    wide = {f"f{at}": at for at in range(12_000)}
    for value in (
        wide,
        dict.fromkeys("abcd", "x" * 250_000),
        {"file": bytes(300_000)},
        {"content": "line 😀\n" * 700_000},
    ):
        store.put(("files",), "f", value)
        _texts._recent.clear()  # as in the program of another host
        assert [item.value for item in store.search(("files",))] == [value]
    assert len(space.set("long/memory/files//f").get().value) == 1
    store.delete(("files",), "f")
    assert not list(space.entries())


def large_conflict():
    space = new_space()
    stores = {name: SkeinStore(space.as_(agent=name)) for name in ("ada", "bob")}
    files = {name: {"content": name * 100_000, "by": name} for name in stores}
    for store in stores.values():
        store.get(("files",), "f")
    for name, store in stores.items():
        store.put(("files",), "f", files[name])
    _texts._recent.clear()
    (conflict,) = client.conflicts.list(space=space.name)
    assert store.sides_of(conflict) == files
    choice = {"kind": "pick", "side": "ada"}
    client.conflicts.resolve(conflict.id, revision=conflict.revision, choice=choice, reason="first")
    assert store.get(("files",), "f").value == files["ada"]


comparisons = [partial(like, seed) for like in (like_sqlite, like_in_memory) for seed in SEEDS]
for test in (*comparisons, embeds_once, expires, large_values, large_conflict):
    try:
        test()
        counts["=passed"] += 1
    except Exception:
        print(test, traceback.format_exc()[-3000:])
        counts["=failed"] += 1
tell()
