"""
The cases of packages/client/space-contract.test.ts, under the same names, for the blocking and the asyncio client.
src/service/http/python.test.ts runs them. SKEIN_NODE lists two nodes, and then the URL that partitions and heals them.
"""

import asyncio
import copy
import inspect
import json
import os
import threading
import time
import unittest
from unittest.mock import patch
from urllib.request import ProxyHandler, build_opener
from uuid import uuid4

from skein_client import REMOVE, SkeinError, connect, connect_async

*NODES, NETWORK = os.environ["SKEIN_NODE"].split(",")


def network(command):
    build_opener(ProxyHandler({})).open(f"{NETWORK}/{command}").close()


class Contract:
    """`self.do` takes what a call returned. It awaits it with asyncio, and otherwise checks that it is a result."""

    def setUp(self):
        self.name = uuid4().hex

    def open(self, agent, at=0):
        return self.connect(NODES[at], agent=agent).space(self.name)

    async def value(self, space, key):
        return (await self.do(space.record(key).get()))["value"]

    async def rejection(self, call, code):
        with self.assertRaises(SkeinError) as rejected:
            await self.do(call())
        self.assertEqual(rejected.exception.code, code)
        return rejected.exception

    def conflicts(self):
        network("heal")
        return list(connect(NODES[0]).conflicts.list(self.name))

    async def concurrently(self, older, newer):
        """Runs both writes in a partition. The second is the newer, and so the one that a read shows."""
        await self.do(self.open("ada").set("other", {"a": 1}))
        network("partition")
        await self.do(older())
        time.sleep(0.003)
        await self.do(newer())
        network("heal")

    async def test_logs_and_texts_have_handles(self):
        ada = self.open("ada")
        self.assertEqual(await self.do(ada.log("messages").newest(2)), [])
        await self.do(ada.log("messages").append("a", "b", {"to": "bob"}))
        self.assertEqual(await self.do(ada.log("messages").newest(2)), ["b", {"to": "bob"}])
        await self.do(ada.text("plan").replace("", "Design: open"))
        await self.do(ada.text("plan").replace("open", "done"))
        self.assertEqual((await self.do(ada.get("plan")))["value"], "Design: done")
        await self.rejection(lambda: ada.log("plan").newest(1), "type_mismatch")

    async def test_a_text_has_markdown_and_named_versions(self):
        memo = self.open("ada").text("team/memo")
        await self.do(memo.replace("", "# Pay **now**", format="markdown", schema=["tiptap"]))
        await self.do(memo.save_version("first draft"))
        await self.do(memo.replace("now", "later"))
        self.assertEqual([version["name"] for version in await self.do(memo.versions())], ["first draft"])
        self.assertEqual(await self.do(memo.read(version_name="first draft")), "Pay now")
        await self.do(memo.restore_version("first draft"))
        self.assertEqual(await self.do(memo.read(format="markdown")), "# Pay **now**")
        await self.do(memo.delete_version("first draft"))
        await self.rejection(lambda: memo.restore_version("first draft"), "not_found")

    async def test_get_query_rows_and_live_events_carry_one_version_and_each_can_be_updated(self):
        ada, bob = self.open("ada"), self.open("bob")

        async def query():
            return (await self.do(ada.query("card/", select=["status"])))["rows"][0]

        reads = {
            "get": lambda: self.do(ada.get("card/1")),
            "record": lambda: self.do(ada.record("card/1").get()),
            "list": lambda: self.head(ada.list("card/")),
            "first": lambda: self.do(ada.first("card/")),
            "query": query,
            "live": lambda: self.head(ada.watch("card/", initial=True)),
        }
        for name, read in reads.items():
            await self.do(bob.set("card/1", {"status": "todo", "title": name}))
            fresh, stale = await read(), await read()
            self.assertEqual(fresh["version"], (await self.do(bob.get("card/1")))["version"], name)
            self.assertIs(await self.do(fresh.update({"status": "doing"})), fresh)
            error = await self.rejection(lambda: stale.update({"status": "done"}), "version_mismatch")
            self.assertEqual(error.value, {"status": "doing", "title": name})
            await self.do(stale.update(lambda card: {"status": f"was {card['status']}"}))
            self.assertEqual(stale["value"], {"status": "was doing", "title": name})
            self.assertEqual(await self.value(bob, "card/1"), stale["value"])

    async def test_first_returns_the_first_row_in_order_or_none(self):
        cards = self.open("ada")

        def first():
            return self.do(cards.first("card/", where={"status": "todo"}, order_by="priority"))

        self.assertIsNone(await first())
        await self.do(cards.set("card/a", {"status": "todo", "priority": 2}))
        await self.do(cards.set("card/b", {"status": "todo", "priority": 1}))
        for key in ("card/b", "card/a"):
            card = await first()
            self.assertEqual(card["key"], key)
            await self.do(card.update({"status": "doing", "owner": "ada"}))
        self.assertIsNone(await first())

    async def test_a_read_follows_its_own_updates_but_not_those_of_others(self):
        ada = self.open("ada")
        card = await self.do(ada.record("card/1").get())
        self.assertEqual((card["exists"], card["value"]), (False, None))
        for fields in (
            {"status": "todo", "owner": {"name": "ada", "shift": 1}, "tags": ["a"], "size": (1, 2)},
            {"status": "doing", "owner": {"shift": 2}},
            {"tags": REMOVE},
            {"status": "doing"},
        ):
            await self.do(card.update(fields))
        self.assertEqual(card["value"], {"status": "doing", "owner": {"name": "ada", "shift": 2}, "size": [1, 2]})
        self.assertEqual((card["exists"], card["value"]), (True, await self.value(ada, "card/1")))
        await self.do(ada.set("card/1", {"note": "urgent"}))
        await self.rejection(lambda: card.update({"status": "done"}), "version_mismatch")

    async def test_an_update_of_a_record_that_was_absent_or_has_been_deleted_is_rejected(self):
        ada, bob = self.open("ada"), self.open("bob")
        absent = await self.do(ada.record("card/1").get())
        await self.do(bob.set("card/1", {"owner": "bob"}))
        await self.rejection(lambda: absent.update({"owner": "ada"}), "version_mismatch")
        present = await self.do(ada.record("card/1").get())
        await self.do(bob.delete("card/1"))
        await self.rejection(lambda: present.update({"owner": "ada"}), "version_mismatch")
        self.assertIsNone(await self.do(bob.get("card/1")))

    async def test_remove_removes_a_field_in_update_and_in_set(self):
        ada = self.open("ada")
        await self.do(ada.set("card/1", {"status": "doing", "owner": "ada", "due": {"day": 1}, "note": "x"}))
        await self.do(ada.set("card/1", {"note": REMOVE, "status": None}))
        card = await self.do(ada.record("card/1").update(lambda _: {"owner": REMOVE, "due": {"day": REMOVE}}))
        self.assertEqual([card["value"], await self.value(ada, "card/1")], [{"status": None, "due": {}}] * 2)

    async def test_the_function_form_retries_until_its_write_is_current(self):
        agents = [self.open(name) for name in ("ada", "bob", "cyd", "dee")]
        calls = []

        def add(total):
            calls.append(total)
            return {"n": (total or {"n": 0})["n"] + 1}

        results = await asyncio.gather(*(self.slow_update(space.record("total"), add) for space in agents * 3))
        self.assertEqual(sorted(result["value"]["n"] for result in results), list(range(1, 13)))
        self.assertEqual(await self.value(agents[0], "total"), {"n": 12})
        self.assertGreater(len(calls), 12)

    async def test_the_function_form_receives_the_fields_that_a_query_did_not_select(self):
        ada = self.open("ada")
        await self.do(ada.set("card/1", {"status": "todo", "attempts": 5}))
        row = await self.do(ada.first("card/", select=["status"]))
        await self.do(row.update(lambda card: {"attempts": card.get("attempts", 0) + 1}))
        self.assertEqual(await self.value(ada, "card/1"), {"status": "todo", "attempts": 6})

    async def test_a_watch_starts_at_the_call(self):
        ada = self.open("ada")
        await self.do(ada.set("card/0", {"status": "todo"}))
        changes = ada.watch("card/")
        await self.do(ada.set("card/1", {"status": "todo"}))
        # Without this write, a watch that missed the first would wait forever.
        later = threading.Timer(2, connect(NODES[0]).space(self.name).set, ["card/2", {"status": "todo"}])
        later.start()
        self.addCleanup(later.cancel)
        self.assertEqual((await self.head(changes))["key"], "card/1")

    async def test_concurrent_updates_of_one_read_do_not_overwrite_each_other(self):
        ada = self.open("ada")
        await self.do(ada.set("total", {"n": 0}))
        total = await self.do(ada.get("total"))
        await asyncio.gather(*(self.slow_update(total, lambda old: {"n": old["n"] + 1}, s) for s in (0, 0.1)))
        self.assertEqual(await self.value(ada, "total"), {"n": 2})

    async def test_the_function_form_gives_up_at_its_deadline(self):
        rival = connect(NODES[0], agent="bob").space(self.name)

        def overtaken(_):
            rival.set("card/1", {"owner": uuid4().hex})
            return {"owner": "ada"}

        with patch("skein_client.reads.RETRY_TIMEOUT_S", 0.05):
            await self.rejection(lambda: self.open("ada").record("card/1").update(overtaken), "version_mismatch")

    async def test_the_function_form_pauses_briefly_so_that_its_node_keeps_its_place(self):
        rival = connect(NODES[0], agent="bob").space(self.name)
        pauses = []

        def overtaken(_):
            if len(pauses) < 12:
                rival.set("card/1", {"owner": uuid4().hex})
            return {"owner": "ada"}

        with patch("skein_client.reads.pause", pauses.append):
            await self.do(self.open("ada").record("card/1").update(overtaken))
        self.assertEqual(len(pauses), 12)
        self.assertLess(max(pauses), 0.05)  # `lingerMs` of the node

    async def test_the_function_form_writes_nothing_if_it_returns_nothing_throws_or_changes_its_argument(self):
        ada = self.open("ada")
        record = ada.record("card/1")
        version = (await self.do(ada.set("card/1", {"tags": ["a"], "owner": "ada"})))["version"]
        self.assertEqual((await self.do(record.update(lambda _: None)))["version"], version)
        with self.assertRaises(ZeroDivisionError):
            await self.do(record.update(lambda _: 1 / 0))
        for change in (lambda card: card["tags"].append("b"), lambda card: card.pop("owner") and card):
            with self.assertRaisesRegex(TypeError, "changed its argument"):
                await self.do(record.update(change))
        with self.assertRaisesRegex(TypeError, "update needs a read.*set"):
            await self.do(record.update({"tags": []}))
        self.assertEqual((await self.do(record.get()))["version"], version)
        # A change that the function also returns is not lost.
        await self.do(record.update(lambda card: card["tags"].append("b") or card))
        self.assertEqual(await self.value(ada, "card/1"), {"tags": ["a", "b"], "owner": "ada"})

    async def test_a_stale_premise_ends_the_function_form_since_reading_the_record_again_cannot_mend_it(self):
        ada, calls = self.open("ada"), []
        premises = {"policy": (await self.do(ada.record("policy").get()))["version"]}
        await self.do(ada.set("policy", {"refunds": "frozen"}))

        def approve(refund):
            calls.append(refund)
            return {"state": "approved"}

        refund = ada.record("refund/9")
        error = await self.rejection(lambda: refund.update(approve, based_on=premises), "version_mismatch")
        self.assertEqual((error.details["key"], calls), ("policy", [None]))

    async def test_updates_that_only_a_merge_can_compare_are_a_conflict_which_later_updates_leave_open(self):
        ada, bob, cyd = self.open("ada"), self.open("bob", 1), self.open("cyd")

        def note(space, text):
            return lambda: space.record("plan").update(lambda plan: {"notes": [*(plan or {}).get("notes", []), text]})

        def sides():
            return sorted(side["name"] for conflict in self.conflicts() for side in conflict["sides"])

        await self.concurrently(note(ada, "a"), note(bob, "b"))
        self.assertEqual(sides(), ["ada", "bob"])
        await self.do(cyd.record("plan").update(lambda plan: {**plan, "title": "launch"}))
        self.assertEqual(sides(), ["ada", "bob"])
        await self.do(note(cyd, "c")())
        self.assertEqual(sides(), ["ada", "bob"])
        plan = await self.do(cyd.get("plan"))
        self.assertEqual(plan["value"], {"notes": ["b", "c"], "title": "launch"})
        self.assertEqual([rival["value"] for rival in plan["concurrent"]], [{"path": ["notes"], "value": ["a"]}])
        await self.do(cyd.set("plan", {"notes": ["a", "b", "c"]}))
        self.assertEqual(sides(), ["ada", "bob"])

    async def test_an_update_replaces_concurrent_values_that_are_no_conflict_or_whose_conflict_was_dismissed(self):
        ada, bob = self.open("ada"), self.open("bob", 1)
        await self.concurrently(
            lambda: ada.set("card/1", {"status": "todo", "owner": "ada"}),
            lambda: bob.set("card/1", {"status": "todo", "owner": "bob"}),
        )
        [conflict] = self.conflicts()
        connect(NODES[0]).conflicts.resolve(conflict, {"kind": "dismiss"}, "fine")
        await self.do(ada.record("card/1").update(lambda _: {"status": "doing", "owner": "cyd"}))
        self.assertEqual(self.conflicts(), [])
        self.assertNotIn("concurrent", await self.do(ada.get("card/1")))

    async def test_reading_an_entry_as_another_type_is_an_error(self):
        ada = self.open("ada")
        await self.do(ada.budget("tokens").grant(100))
        await self.do(ada.set("card/1", {"status": "todo"}))
        tokens = await self.do(ada.get("tokens"))
        for call in (
            ada.record("tokens").get,
            ada.budget("card/1").get,
            lambda: ada.record("tokens").update(lambda _: None),
            lambda: tokens.update({"available": 1}),
        ):
            await self.rejection(call, "type_mismatch")

    async def test_an_unknown_option_is_an_error(self):
        ada = self.open("ada")
        await self.do(ada.set("card/1", {"status": "todo"}))
        record, card = ada.record("card/1"), await self.do(ada.get("card/1"))
        for method, *args in (
            (ada.get, "card/1"),
            (ada.query,),
            (ada.first,),
            (ada.count,),
            (ada.set, "card/1", {"status": "done"}),
            (ada.delete, "card/1"),
            (ada.transact, []),
            (card.update, {"status": "done"}),
            (record.get,),
            (record.update, lambda _: {"status": "done"}),
            (ada.budget("b").grant, 1),
        ):
            with self.assertRaisesRegex(TypeError, "basd_on"):
                await self.do(method(*args, basd_on=card["version"]))
        self.assertEqual(await self.value(ada, "card/1"), {"status": "todo"})

    async def test_two_clients_without_an_agent_name_are_two_agents(self):
        acquire = {"type": "claim", "op": "acquire", "ttlMs": 60_000}
        await self.do(self.open(None).write("lock", acquire))
        await self.rejection(lambda: self.open(None).write("lock", acquire), "claim_held")

    async def test_a_read_is_a_dictionary_whose_update_never_changes_it_only_locally(self):
        ada = self.open("ada")
        await self.do(ada.set("card/1", {"status": "todo"}))
        card = await self.do(ada.first())
        self.assertEqual([json.loads(json.dumps(card)), copy.deepcopy(card)], [card, card])
        change = await self.head(ada.watch("card/", since="w0", values=True))
        with self.assertRaisesRegex(TypeError, "a change event is none"):
            await self.do(change.update({"status": "done"}))


class Blocking(Contract, unittest.IsolatedAsyncioTestCase):
    connect = staticmethod(connect)

    async def do(self, result):
        self.assertFalse(inspect.isawaitable(result))
        return result

    async def head(self, items):
        return next(items)

    async def slow_update(self, record, decide, seconds=0.01):
        return await asyncio.to_thread(record.update, lambda value: time.sleep(seconds) or decide(value))


class Asynchronous(Contract, unittest.IsolatedAsyncioTestCase):
    connect = staticmethod(connect_async)

    async def do(self, result):
        return await result

    async def head(self, items):
        try:
            return await anext(items)
        finally:
            await items.aclose()

    async def slow_update(self, record, decide, seconds=0.01):
        return await record.update(lambda value: asyncio.sleep(seconds, decide(value)))


if __name__ == "__main__":
    unittest.main()
