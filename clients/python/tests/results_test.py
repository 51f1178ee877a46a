"""Truth, equality, `in`, `len` and iteration are right or raise. src/service/http/python.test.ts runs this."""

import asyncio
import inspect
import json
import os
import pickle
import re
import unittest
from tempfile import TemporaryDirectory
from typing import get_type_hints
from unittest.mock import patch
from uuid import uuid4

import skein_client as skein
from skein_client._guidance import Guided, Opaque
from skein_client._view import View

client = skein.connect()

USES = {"==": lambda it: it == 0, "!=": lambda it: it != [], "in": lambda it: "key" in it, "len": len, "iter": iter}
ANSWERED = {
    "Read": USES,
    "RecordRead": USES,
    "CounterReceipt": ("==", "!="),
    "Row": ("in",),
    "LiveRow": ("in",),
    "QueryPage": ("len", "iter"),
    "Listing": ("iter",),
}
"""The uses that do not raise. Other tests check their answers."""
VERDICTS = {"exists", "changed", "met", "equal", "is_intact", "added", "decided", "was_there", "available"}


def descendants(base):
    return {each for child in base.__subclasses__() for each in (child, *descendants(child))}


class Results(unittest.TestCase):
    def setUp(self):
        self.space = client.space(uuid4().hex)

    def test_wrong_guesses_show_the_right_call(self):
        space = client.space(uuid4().hex)
        with space.watch("k") as watch:
            space.register("k").set(1)
            event = next(watch)
        self.assertRaisesRegex(TypeError, "values=True", lambda: event.value)
        self.assertRaisesRegex(skein.SkeinError, "gte", space.query, where=[("n", ">=", 2)])
        with self.assertRaisesRegex(TypeError, "hold"), space.claim("c").acquire(30_000):
            pass

    def test_every_type_raises_where_it_has_no_answer(self):
        kinds = descendants(Opaque)
        exported = {each for each in vars(skein.types).values() if inspect.isclass(each) and not issubclass(each, dict)}
        self.assertLess(exported, kinds)
        for kind in kinds:
            result = (int if issubclass(kind, int) else object).__new__(kind)
            result._fields = {"key": "k"}
            for use in USES.keys() - ANSWERED.get(kind.__name__.removeprefix("Async"), ()):
                with self.subTest(kind=kind, use=use):
                    self.assertRaises(TypeError, USES[use], result)
            with self.subTest(kind=kind, use="truth"):
                if not issubclass(kind, View):
                    self.assertRaises(TypeError, bool, result)
                elif VERDICTS & get_type_hints(kind).keys() or kind.__name__.endswith("Page"):
                    self.assertIsNot(kind.__bool__, View.__bool__)

    def test_no_method_returns_a_bare_generator(self):
        for kind in descendants(Guided):
            for name, method in inspect.getmembers(kind, lambda member: hasattr(member, "__wrapped__")):
                self.assertFalse(inspect.isgeneratorfunction(method.__wrapped__) and name[0] != "_", (kind, name))
        self.assertRaises(TypeError, bool, client.conflicts.list())

    def test_a_read_acts_as_its_value(self):
        space = self.space
        for kind in ("register", "record", "counter", "set", "flag", "log", "list", "text", "doc"):
            self.assertFalse(getattr(space, kind)("missing").get(), kind)
        for handle in (space.claim("missing"), space.budget("missing")):
            self.assertRaises(TypeError, bool, handle.get())
        space.set("seen").add("/a")
        seen = space.set("seen").get()
        self.assertEqual(("/a" in seen, "key" in seen, len(seen), [*seen]), (True, False, 1, ["/a"]))
        card = space.record("card").create({"version": 7})
        self.assertTrue(card and card == {"version": 7} and card["version"] == 7 and "value" not in card)
        self.assertRaises(TypeError, dict, card)
        space.flag("on").disable(wins="disable")
        self.assertFalse(space.flag("on").get())

    def test_a_total_is_a_number_and_only_a_grant_is_a_true_receipt(self):
        total = self.space.counter("n").incr(2)
        self.assertEqual((total, f"{total}", json.dumps(total), total.changed), (2, "2", "2", True))
        self.assertIs(type(pickle.loads(pickle.dumps(total))), int)
        self.assertFalse(self.space.counter("n").incr(-2))
        self.assertRaises(TypeError, self.space.transact, lambda tx: tx.counter("n").incr() == 1)
        self.assertRaisesRegex(TypeError, "changed", bool, self.space.set("seen").add("a"))
        self.assertTrue(self.space.claim("lock").acquire(60_000))

    def test_hold_waits_only_if_asked(self):
        claim = self.space.claim("contended")
        fence = claim.acquire(60_000).fence
        with self.assertRaisesRegex(skein.ClaimHeldError, "wait_ms"), claim.hold():
            pass
        with patch("skein_client._sync.driver.sleep", lambda _: claim.release(fence)):
            with claim.hold(wait_ms=60_000) as hold:
                self.assertGreater(hold.fence, fence)

    def test_a_page_acts_as_its_rows_unless_it_lacks_some(self):
        space = self.space
        self.assertFalse(space.query() or space.count())
        space.transact(lambda tx: [tx.record(f"{n:03}").set({"n": n}) for n in range(101)])
        page = space.query(limit=2)
        self.assertEqual(([row["n"] for row in page], len(page), "key" in page[0]), ([0, 1], 2, False))
        self.assertTrue(space.query())
        self.assertRaisesRegex(TypeError, "only the first 100", len, space.query())

    def test_a_wrong_call_is_answered_with_the_right_one(self):
        async def check():
            async with skein.connect_async() as other:
                for space in (self.space, other.space("s")):
                    for advice, guess in {
                        "transact(work": lambda: space.transaction,
                        "grant_once(amount)": lambda: space.budget("k").create,
                        "incr(-1)": lambda: space.counter("k").decr,
                        "has(value)": lambda: space.set("k").contains,
                        "watch_key(key": lambda: space.watchKey,
                        "set(fields, *, ttl_ms=None, permanent=False)": lambda: space.record("k").set(depth=2),
                        "acquire(ttl_ms)": lambda: space.claim("k").acquire(ttl=30),
                        "remove(at, count)": lambda: space.list("k").remove(3),
                        "`entries`": lambda: space.list(prefix="k"),
                        "order_by=None": lambda: space.first(orderBy="n"),
                    }.items():
                        self.assertRaisesRegex((TypeError, AttributeError), re.escape(advice), guess)

        asyncio.run(check())

    def test_connect_starts_no_process(self):
        with TemporaryDirectory() as folder, patch("skein_client._discovery._WAIT_S", 0):
            os.symlink("/bin/sh", f"{folder}/skein")
            with patch.dict(os.environ, PATH=folder, SKEIN_DIR=folder, SKEIN_NODE=""):
                with patch("subprocess.Popen", side_effect=AssertionError):
                    self.assertRaises(skein.UnavailableError, skein.connect)

    def test_connect_does_not_call_a_node_without_a_socket_stopped(self):
        with patch.dict(os.environ, SKEIN_DIR="d" * 100, SKEIN_NODE=""):
            self.assertRaisesRegex(skein.SkeinError, "too long for a Unix socket", skein.connect)


if __name__ == "__main__":
    unittest.main()
