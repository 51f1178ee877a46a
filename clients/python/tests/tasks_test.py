"""Tasks, against the nodes that client_test.py describes."""

import asyncio
import os
import threading
import time
import unittest
from unittest.mock import patch
from uuid import uuid4

from skein_client import RejectedError, SkeinError, Stop, Unknown, VersionMismatchError, connect, connect_async

client = connect(agent="agent-py")
space = client.space(uuid4().hex)
lossy = connect(os.environ["LOSSY_NODE"], agent="agent-py").space(space.name)


class Work(unittest.TestCase):
    def work(self, name, do, **options) -> None:
        stop = Stop()
        worker = threading.Thread(target=lossy.tasks.work, args=(name, do), kwargs={"stop": stop, **options})
        worker.start()
        self.addCleanup(worker.join, 10)
        self.addCleanup(stop.set)

    def test_one_of_two_workers_runs_a_task_and_records_its_result(self) -> None:
        def review(task):
            task.note("read it")
            task.write(lambda tx: tx.counter("approvals").incr())
            return {"pr": task.input["pr"], "fence": task.fence}

        space.tasks.add("review/40", {"pr": 40})
        space.tasks.add("review/40", {"pr": 40})
        with self.assertRaises(SkeinError) as rejected:
            space.tasks.add("review/40", {"pr": 41})
        self.assertEqual(rejected.exception.code, "idempotency_conflict")
        self.work("review", review)
        self.work("review", review)
        self.assertEqual(space.tasks.get("review/40", wait_ms=10_000).result, {"pr": 40, "fence": 1})
        self.assertEqual(space.counter("approvals").get().value, 1)
        self.assertEqual([task.id for task in space.tasks.list(name="review", state="done")], ["review/40"])

    def test_an_effect_keeps_its_key_until_it_is_certain_that_nothing_happened(self) -> None:
        keys = []

        def refund(task):
            keys.append(task.idempotency_key)
            if len(keys) == 1:
                raise OSError("the connection was lost")
            if len(keys) == 2:
                task.finish(
                    {"paid": 9}, receipt="re_1", write=lambda tx: tx.record("order/9").set({"state": "refunded"})
                )

        space.tasks.add("refund/9", 9, effect={"idempotencyWindowMs": 86_400_000})
        self.work("refund", refund)
        self.assertEqual(space.tasks.get("refund/9", wait_ms=10_000).receipt, "re_1")
        self.assertEqual(keys[0], keys[1])
        self.assertEqual(space.read("order/9").value, {"state": "refunded"})

    def test_an_in_doubt_effect_is_not_retried_blindly(self) -> None:
        calls = []
        space.tasks.add("mail/1", "ada", effect={})
        self.assertFalse(space.tasks.next("mail", lease_ms=100).is_doubtful)  # and this worker dies
        self.work("mail", calls.append)
        self.assertEqual(space.tasks.get("mail/1", wait_ms=10_000).escalation.reason, "unknown")
        [conflict] = [item for item in client.conflicts.list(space.name) if item.keys == [".skein/task/mail/1"]]
        choice = {"kind": "write", "value": "done mail-7"}
        with self.assertRaises(SkeinError) as rejected:
            client.conflicts.resolve(conflict.id, revision="old", choice=choice)
        self.assertEqual(rejected.exception.code, "version_mismatch")
        client.conflicts.resolve(conflict.id, revision=conflict.revision, choice=choice, reason="ada has it")
        self.assertEqual(space.tasks.get("mail/1").receipt, "mail-7")
        self.assertEqual(calls, [])

    def test_a_worker_that_has_lost_its_task_does_not_end_well(self) -> None:
        lost = threading.Event()
        space.tasks.add("slow/1")
        with self.assertRaises(SkeinError) as failed, space.tasks.next("slow", lease_ms=1_500) as task:
            task.on_lost = lost.set
            space.tasks.decide("slow/1", "drop")
            self.assertTrue(lost.wait(60))
        self.assertEqual(failed.exception.code, "stale_fence")

    def test_the_provider_is_queried_before_an_effect_is_retried(self) -> None:
        calls = []
        space.tasks.add("vm/1", "a", effect={"visibilityDelayMs": 0})
        space.tasks.next("vm", lease_ms=100)  # This worker creates the machine, and dies.
        self.work("vm", calls.append, find=lambda task: task.found("a", receipt="vm-1"))
        self.assertEqual(space.tasks.get("vm/1", wait_ms=10_000).receipt, "vm-1")
        self.assertEqual(calls, [])

    def test_the_writes_of_a_task_can_be_based_on_a_read(self) -> None:
        space.tasks.add("check/1")
        version = space.record("policy").set({"refunds": "frozen"}).version
        with space.tasks.next("check") as task:
            for write in (task.write, lambda work, **options: task.finish(write=work, **options)):
                with self.assertRaises(VersionMismatchError):
                    write(lambda tx: tx.flag("checked").enable(), based_on={"policy": ""})
            task.finish(write=lambda tx: tx.flag("checked").enable(), based_on={"policy": version})
        self.assertTrue(space.flag("checked").get().value)

    def test_the_outcomes_of_an_attempt(self) -> None:
        for error, reason in ((RejectedError("refused"), "attempts_exhausted"), (Unknown("lost"), "unknown")):
            space.tasks.add(f"end/{reason}", reason, effect={}, attempts=1)
            with self.assertRaises(type(error)), space.tasks.next("end"):
                raise error
            self.assertEqual(space.tasks.get(f"end/{reason}").escalation.reason, reason)
            space.tasks.decide(f"end/{reason}", "drop", "a test")
            self.assertEqual(space.tasks.get(f"end/{reason}").state, "cancelled")
        space.tasks.add("end/refused", 1, effect={"idempotencyWindowMs": 86_400_000})
        with self.assertRaises(RejectedError), space.tasks.next("end"):
            raise RejectedError("the card is closed", non_retryable=True)
        view = space.tasks.get("end/refused")
        self.assertEqual((view.state, "the card is closed" in view.summary), ("cancelled", True))

    def test_a_worker_declares_the_capabilities_of_its_provider(self) -> None:
        calls = []

        def remove(task):
            calls.append(task.input)
            if len(calls) == 1:
                raise OSError("the connection was lost")

        space.tasks.add("remove/1", "a", effect={})
        self.work("remove", remove, effect={"idempotencyWindowMs": 2**53 - 1})
        self.assertEqual(space.tasks.get("remove/1", wait_ms=10_000).state, "done")
        self.assertEqual(calls, ["a", "a"])

    def test_a_worker_requires_approval_however_its_task_was_added(self) -> None:
        paid = []
        for name, approve, amounts in (("pay", lambda amount: amount > 100, (500, 600, 5)), ("wire", True, (7,))):
            for amount in amounts:
                space.tasks.add(f"{name}/{amount}", amount, approve=False)
            self.work(name, lambda task: paid.append(task.input), approve=approve, effect={})
        for task in ("pay/500", "pay/600", "wire/7"):
            self.assertEqual(space.tasks.get(task, wait_ms=10_000).escalation.reason, "approve")
        self.assertEqual(space.tasks.get("pay/5", wait_ms=10_000).state, "done")
        self.assertEqual(paid, [5])
        operator = connect(agent="operator").space(space.name)
        operator.tasks.decide("pay/600", "no")
        operator.tasks.decide("pay/500", "yes")
        self.assertEqual(space.tasks.get("pay/500", wait_ms=10_000).state, "done")
        self.assertEqual(paid, [5, 500])

    def test_an_error_in_the_approval_rule_is_no_unknown_outcome(self) -> None:
        paid = []
        space.tasks.add("rebate/1", {}, effect={}, attempts=1)
        self.work("rebate", paid.append, approve=lambda input: input["amount"] > 100)
        self.assertEqual(space.tasks.get("rebate/1", wait_ms=10_000).escalation.reason, "attempts_exhausted")
        self.assertEqual(paid, [])

    def test_the_result_of_an_effect_is_reported_although_its_task_was_lost(self) -> None:
        lost = threading.Event()

        def send(task):
            task.on_lost = lost.set
            space.tasks.decide(task.id, "drop")
            lost.wait(60)
            return "letter-7"

        space.tasks.add("letter/1", effect={})
        self.work("letter", send, lease_ms=1_500)
        self.assertTrue(lost.wait(60))
        for _ in range(100):
            if space.tasks.get("letter/1").state == "done":
                break
            time.sleep(0.1)
        self.assertEqual(space.tasks.get("letter/1").result, "letter-7")

    def test_a_rejected_transaction_does_not_hold_up_a_receipt(self) -> None:
        space.budget("stamps").grant(1)
        space.tasks.add("parcel/1", effect={})
        no_retry = patch("skein_client._sync.tasks.driver.sleep", side_effect=AssertionError("it was retried"))
        with no_retry, space.tasks.next("parcel") as task:
            with self.assertRaises(SkeinError) as rejected:
                task.finish(receipt="p-1", write=lambda tx: tx.budget("stamps").spend(2))
            task.finish(receipt="p-1")
        self.assertEqual(rejected.exception.code, "budget_exceeded")
        self.assertEqual(space.tasks.get("parcel/1").receipt, "p-1")


class Asynchronous(unittest.IsolatedAsyncioTestCase):
    async def test_a_worker_runs_a_coroutine_function(self) -> None:
        fleet = connect_async(agent="agent-async").space(space.name)

        async def add(task):
            await task.note("adding")
            return task.input + 1

        working = asyncio.create_task(fleet.tasks.work("add", add))
        await fleet.tasks.add("add/1", 1)
        self.assertEqual((await fleet.tasks.get("add/1", wait_ms=10_000)).result, 2)
        working.cancel()
        with self.assertRaises(asyncio.CancelledError):
            await working

    async def test_a_cancelled_worker_releases_its_task(self) -> None:
        fleet = connect_async(agent="agent-async").space(space.name)
        begun = asyncio.Event()

        async def sleep(task):
            begun.set()
            await asyncio.sleep(60)

        working = asyncio.create_task(fleet.tasks.work("sleep", sleep))
        await fleet.tasks.add("sleep/1")
        await begun.wait()
        working.cancel()
        with self.assertRaises(asyncio.CancelledError):
            await working
        self.assertEqual((await fleet.tasks.get("sleep/1")).attempts[0].end, "failed")

    async def test_a_worker_that_has_lost_its_task_is_cancelled(self) -> None:
        fleet = connect_async(agent="agent-async").space(space.name)
        ends = asyncio.Queue()

        async def sleep(task):
            try:
                await fleet.tasks.decide(task.id, "drop")
                await asyncio.sleep(60)
            except asyncio.CancelledError:
                await ends.put(task.id)
                raise

        working = asyncio.create_task(fleet.tasks.work("lost", sleep, lease_ms=300))
        await fleet.tasks.add("lost/1")
        self.assertEqual(await asyncio.wait_for(ends.get(), 20), "lost/1")
        working.cancel()
        with self.assertRaises(asyncio.CancelledError):
            await working

    async def test_a_cancelled_call_takes_no_task(self) -> None:
        fleet = connect_async(agent="agent-async").space(space.name)

        async def never(task):
            self.fail("a cancelled worker was given a task")

        working = asyncio.create_task(fleet.tasks.work("late", never))
        for _ in range(2):
            await fleet.has("anything")  # The second response proves that the node has the worker's request.
        working.cancel()
        with self.assertRaises(asyncio.CancelledError):
            await working
        await fleet.tasks.add("late/1")
        self.assertEqual((await fleet.tasks.get("late/1")).state, "ready")


if __name__ == "__main__":
    unittest.main()
