"""Transactions against a real node. src/service/http/python.test.ts runs this, as it does client_test.py."""

import asyncio
import os
import unittest
from contextvars import Context
from unittest.mock import Mock, patch
from uuid import uuid4

from skein_client import InvalidArgumentError, OutcomeUnknownError, VersionMismatchError, connect, connect_async
from skein_client._async import retry_queue, transactions
from skein_client._errors import error_of

client = connect(os.environ["LOSSY_NODE"], agent="ada")
rival = connect(agent="bob")


class Blocking(unittest.TestCase):
    def setUp(self):
        name = uuid4().hex
        self.space, self.rival = client.space(name), rival.space(name)

    def test_positions_in_a_text_are_those_of_a_str_also_within_a_transaction(self):
        text = self.space.text("plan")
        text.append("🙂 a 🎉🎉 b")
        text.insert(len(text.read()), "!")
        text.delete(text.read().index("🎉"), len("🎉🎉 "))
        self.space.transact(lambda tx: (tx.text("plan").insert(1, "🚀"), tx.text("plan").delete(2, 2)))
        self.assertEqual(text.read(), "🙂🚀 b!")
        self.assertRaisesRegex(Exception, "has 5 characters", text.insert, 6, "x")

    def test_each_kind_of_read_is_checked_even_if_its_entry_was_absent(self):
        self.rival.text("text").insert(0, "a")
        for read, change, expected in (
            (lambda tx: tx.flag("flag").get().value, self.rival.flag("flag").enable, True),
            (lambda tx: tx.log("log").newest(1), lambda: self.rival.log("log").append(1), [1]),
            (lambda tx: len(tx.register("k").siblings()), lambda: self.rival.register("k").set(1), 1),
            (lambda tx: tx.text("text").read(), lambda: self.rival.text("text").insert(1, "b"), "ab"),
        ):
            changes = [change]

            def work(tx):
                value = read(tx)
                if changes:
                    changes.pop()()
                tx.counter("commits").incr()
                return value

            self.assertEqual(self.space.transact(work), expected)
        self.assertEqual(self.space.counter("commits").get().value, 4)

    def test_a_decline_or_an_exception_stands_only_if_its_reads_are_current(self):
        def decide(value):
            seen.append(value)
            self.rival.record(key).set({"n": 1})
            if raises:
                raise LookupError(len(seen))

        for call in (
            lambda: self.space.transact(lambda tx: decide(tx.record(key).get().value)),
            lambda: self.space.record(key).update(decide),
        ):
            for raises in (False, True):
                key, seen = uuid4().hex, []
                self.assertRaisesRegex(LookupError, "2", call) if raises else call()
                self.assertEqual(seen, [None, {"n": 1}])

    def test_a_write_writes_what_it_changed_or_what_it_names_without_reading(self):
        def last_written():
            return sorted(change.path for change in list(cart.history())[-1].changes)

        cart = self.space.record("cart")
        cart.create({"items": {"pen": 5, "pad": 1}, "paid": 0}, ttl_ms=3_600_000)
        cart.set({"items": {"pen": 6}})
        cart.update(lambda old: {**old, "note": "gift"})
        self.assertEqual(last_written(), [["note"]])
        self.space.transact(lambda tx: tx.record("cart").update(lambda old: {**old, "items": {"pad": 1}}))
        self.assertEqual(last_written(), [["items", "pen"]])
        self.space.transact(lambda tx: tx.record("cart").set({"paid": 5, "note": "gift"}))
        self.assertEqual(last_written(), [["note"], ["paid"]])
        part = self.space.first("cart", select=["items.pad"])
        self.assertRaisesRegex(InvalidArgumentError, "only a part", part.update, part.value)
        for read in (cart.get().update({"items": {}}), cart.get()):
            self.assertEqual(read.value, {"items": {}, "paid": 5, "note": "gift"})
        cart.set({"owner": "cyd"}, permanent=True)
        self.assertEqual([value.path for value in cart.siblings() if not value.expires], [["owner"]])

    def test_the_function_of_update_cannot_use_its_space(self):
        payer, payee = self.space.record("payer"), self.space.record("payee")
        for call in (payee.get, lambda: payee.set({"n": 1}), lambda: payee.update(lambda _: {"n": 1})):
            with self.assertRaisesRegex(InvalidArgumentError, "the function of update may run again"):
                payer.update(lambda _: [call(), {"n": 1}][1])
        self.assertFalse(payer.get().exists or payee.get().exists)
        payer.update(lambda _: {"n": self.space.as_(local=True).counter("runs").incr().result})

    def test_two_states_of_an_entry_are_never_committed_even_if_the_first_returns(self):
        changes = [self.rival.register("k").delete, lambda: self.rival.register("k").set(1)]

        def read(tx):
            value = tx.register("k").get().value
            if changes:
                changes.pop()()
            return value

        self.assertEqual(self.space.transact(lambda tx: [read(tx), read(tx)]), [None, None])

    def test_reads_see_own_writes_which_an_exception_discards(self):
        self.space.record("k").set({"n": 1})

        def work(tx):
            read = tx.record("k").get()
            tx.record("k").set({"n": 5, "scan": b"\xff"})
            read.update(lambda value: {"n": value["n"] + 1})
            self.assertEqual(tx.record("k").get().value, {"n": 6, "scan": b"\xff"})
            tx.delete("k")
            self.assertFalse(tx.record("k").get().exists)
            raise LookupError

        self.assertRaises(LookupError, self.space.transact, work)
        self.assertEqual(self.space.record("k").get().value, {"n": 1})

    def test_an_unknown_outcome_or_a_stale_named_version_causes_no_other_run(self):
        work = Mock(side_effect=lambda tx: tx.counter("n").incr(tx.counter("n").get().value + 1))
        with patch("skein_client._sync.transactions.check_durable", side_effect=error_of("outcome_unknown", "lost")):
            self.assertRaises(OutcomeUnknownError, self.space.transact, work)
        self.assertRaises(VersionMismatchError, self.space.transact, work, based_on={"n": ""})
        self.assertEqual((work.call_count, self.space.counter("n").get().value), (2, 1))

    def test_a_rejected_function_that_takes_its_time_holds_up_no_other(self):
        record = self.space.record("k")

        def overtaken(value):
            n = value["n"] if value else 0
            if n < 2:
                Context().run(record.update, lambda _: {"n": n + 1})  # as another thread would
            return {"seen": n}

        self.assertEqual(record.update(overtaken).value, {"n": 2, "seen": 2})

    def test_a_receipt_is_complete_after_the_commit(self):
        held = self.space.transact(lambda tx: tx.claim("lock").acquire(60_000))
        self.assertEqual((held.fence, held.changed, held.without_turn), (1, True, False))
        self.assertIsNone(self.space.transact(lambda tx: tx.counter("n").incr()).without_turn)

    def test_what_cannot_be_checked_is_rejected(self):
        space, ended = self.space, self.space.transact(lambda tx: tx)
        for message, work in (
            ("new entries", lambda tx: tx.query("card/")),
            ("history cannot", lambda tx: tx.record("k").history()),
            ("watch cannot", lambda tx: tx.record("k").watch()),
            ("hold cannot", lambda tx: tx.claim("k").hold().__enter__()),
            ("wait_ms cannot", lambda tx: tx.budget("k").spend(1, wait_ms=1)),
            ("budget cannot", lambda tx: tx.budget("k").get()),
            ("with get", lambda tx: (tx.log("k").append(1), tx.log("k").newest(1))),
            ("after the commit", lambda tx: tx.claim("k").acquire(60_000).fence),
            ("its argument tx", lambda tx: space.record("k").get()),
            ("its argument tx", lambda tx: client.space(space.name).query()),
            ("its argument tx", lambda tx: space.transact(lambda inner: None)),
            ("has ended", lambda tx: ended.record("k").get()),
            ("has ended", lambda tx: ended.delete("k")),
        ):
            self.assertRaisesRegex(InvalidArgumentError, message, space.transact, work)
        self.assertFalse(space.transact(lambda tx: space.as_(local=True).has("k")))


class WithAsyncio(unittest.IsolatedAsyncioTestCase):
    async def asyncSetUp(self):
        own = await connect_async()
        self.addAsyncCleanup(own.close)
        self.space = own.space(uuid4().hex)

    async def test_concurrent_transactions_pay_once_whether_or_not_they_await_their_writes(self):
        space = self.space
        await asyncio.gather(space.record("ada").set({"balance": 10}), space.budget("fees").grant(5))

        async def pay(tx):
            ada, _ = await asyncio.gather(tx.record("ada").get(), tx.record("bob").get())
            if ada.value["balance"] < 10:
                return False
            ada.update({"balance": 0})
            tx.budget("fees").spend(1)
            tx.counter("paid").incr()
            await tx.counter("paid").incr()
            await asyncio.gather(tx.counter("paid").incr())
            return True

        self.assertEqual(sorted(await asyncio.gather(*(space.transact(pay) for _ in range(3)))), [False, False, True])
        paid, fees = await space.counter("paid").get(), await space.budget("fees").get()
        self.assertEqual((paid.value, fees.value.spent), (3, 1))

    async def test_rejected_transactions_run_again_one_at_a_time(self):
        increment = Mock(side_effect=lambda value: {"n": value["n"] + 1 if value else 1})
        reads = [await self.space.record("k").get() for _ in range(12)]
        with patch.multiple(retry_queue, _MAX_QUICK_RUN_S=600, _MAX_COMMIT_HOLD_S=600):
            await asyncio.gather(*(read.update(increment) for read in reads))
        self.assertEqual(sorted(read.value["n"] for read in reads), [*range(1, 13)])
        self.assertEqual((increment.call_count, retry_queue._queues), (23, {}))

    async def test_slow_functions_also_run_again_one_at_a_time_and_are_guarded(self):
        async def increment(value):
            runs.append(await asyncio.sleep(0.3))
            with self.assertRaisesRegex(InvalidArgumentError, "may run again"):
                await self.space.counter("calls").incr()
            return {"n": value["n"] + 1 if value else 1}

        runs = []
        await asyncio.gather(*(self.space.record("k").update(increment) for _ in range(5)))
        self.assertEqual((len(runs), (await self.space.record("k").get()).value), (9, {"n": 5}))

    async def test_a_plain_function_sees_its_variables_as_they_are_at_the_call(self):
        await asyncio.gather(*[self.space.transact(lambda tx: tx.log("k").append(at)) for at in range(3)])
        self.assertEqual((await self.space.log("k").get()).value, [0, 1, 2])

    async def test_an_update_that_is_not_awaited_fails_the_transaction(self):
        with self.assertRaisesRegex(InvalidArgumentError, "must await"):
            await self.space.transact(lambda tx: tx.record("k").update(lambda _: {"n": 1}).close())

    async def test_the_guard_follows_only_the_function_and_a_cancellation_writes_nothing(self):
        beside = asyncio.Future()

        async def work(tx):
            tx.flag("k").enable()
            beside.set_result(asyncio.create_task(self.space.has("k")))
            await asyncio.Future()

        running = asyncio.create_task(self.space.transact(work))
        with self.assertRaisesRegex(InvalidArgumentError, "its argument tx"):
            await (await beside)
        await self.space.flag("other").enable()
        running.cancel()
        await asyncio.wait([running])
        self.assertEqual((running.cancelled(), await self.space.has("k")), (True, False))


if __name__ == "__main__":
    unittest.main()
