"""Logs, snapshots and turns. Run by src/service/http/python.test.ts, against the node in SKEIN_NODE."""

import asyncio
import json
import threading
import unittest
from itertools import islice
from pathlib import Path
from unittest.mock import patch
from uuid import uuid4

from loop_proxy import proxy_on_this_loop

from skein_client import NotFoundError, SkeinError, StaleFenceError, connect, connect_async
from skein_client._async.texts import AsyncTexts
from skein_client._attempts import Later
from skein_client._sync import texts
from skein_client._sync.access import Access
from skein_client._texts import path_of
from skein_client.log import AsyncLog, Log, logs, logs_async
from skein_client.snapshots import AsyncSnapshots, CheckpointRef, Snapshots
from skein_client.turns import ask, taking_turn

examples = json.loads((Path(__file__).parents[3] / "docs/internals/conversations.json").read_text())
client = connect(agent="ada")


def new_space():
    return client.space(f"s-{uuid4().hex}")


def entries_of(space, prefix: str):
    return {entry.key: entry.value for entry in space.entries(prefix)}


def clock_at(ms: int):
    return patch("time.time_ns", lambda: ms * 1_000_000)


class Logs(unittest.TestCase):
    def setUp(self) -> None:
        self.space = new_space()
        self.log = Log(self.space, "order/9")

    def test_the_examples_are_read_and_written(self) -> None:
        for names, path in examples["paths"]:
            self.assertEqual(path_of(*names), path)
        for example in examples["logs"]:
            written, read = new_space(), new_space()
            log = Log(written, *example["names"])
            for call in example["appended"]:
                with clock_at(call["atMs"]):
                    log.append(call["items"], once=call["once"])
            self.assertEqual(entries_of(written, "log"), example["entries"])
            for key, value in example["entries"].items():
                read.register(key).set(value)
            items = [item for call in example["appended"] for item in call["items"]]
            self.assertEqual(Log(read, *example["names"]).last(), items)

    def test_the_last_items_are_returned_in_append_order(self) -> None:
        self.assertEqual((self.log.last(), self.log.pop()), ([], None))
        for at in range(5):
            self.log.append([{"n": at}, {"n": at + 0.5}])
        self.log.append([])
        self.assertEqual([item["n"] for item in self.log.last(3)], [3.5, 4, 4.5])
        self.assertEqual((len(self.log.last()), self.log.last(0)), (10, []))

    def test_an_answer_follows_its_question_despite_clock_skew(self) -> None:
        self.log.append(["question"])
        with clock_at(0):
            Log(self.space, "order/9").append(["answer"])
        self.assertEqual(self.log.last(), ["question", "answer"])

    def test_a_log_belongs_to_the_framework_that_created_it(self) -> None:
        mine, other = (Log(self.space, "ada", framework=name) for name in ("openai-agents", "pydantic-ai"))
        mine.append(["a", "b"])
        mine.pop()
        for call in (other.last, other.pop, lambda: other.append(["c"]), Log(self.space, "ada").last):
            with self.assertRaisesRegex(ValueError, "'ada' in space .* belongs to openai-agents"):
                call()
        self.assertEqual(mine.last(), ["a"])
        self.log.append(["plain"])
        with self.assertRaisesRegex(ValueError, "belongs to a plain log"):
            Log(self.space, "order/9", framework="pydantic-ai").last()

    def test_an_operation_is_appended_once(self) -> None:
        self.assertTrue(self.log.append(["a"], once="turn 1"))
        self.log.append(["b"])
        self.assertFalse(Log(self.space, "order/9").append(["a"], once="turn 1"))
        self.assertEqual(self.log.last(), ["a", "b"])

    def test_two_concurrent_writers_lose_nothing_and_leave_a_fork(self) -> None:
        other = Log(self.space, "order/9")
        # Writers that have not seen each other are ordered by their clocks, and at random within a millisecond.
        with clock_at(1_000):
            self.log.append(["question"])
        other.last()
        with clock_at(2_000):
            self.log.append(["a", "b"])
        with clock_at(3_000):
            other.append(["c", "d"])
        Log(self.space, "order/9").append(["e"])
        self.assertEqual(self.log.last(), ["question", "a", "b", "c", "d", "e"])
        self.assertEqual([fork.items for fork in self.log.forks()], [["c", "d"]])

    def test_each_item_is_popped_once(self) -> None:
        self.log.append(list(range(10)))
        self.log.append(list(range(10, 20)))
        popped = []
        threads = [
            threading.Thread(target=lambda: popped.extend(Log(self.space, "order/9").pop() for _ in range(5)))
            for _ in range(4)
        ]
        for thread in threads:
            thread.start()
        for thread in threads:
            thread.join()
        self.assertEqual(sorted(popped), list(range(20)))
        self.assertEqual((self.log.last(), self.log.forks()), ([], []))

    def test_items_may_be_large_or_strange_but_must_be_json(self) -> None:
        items = ["ü😀" * 300_000, 2**70, 1.0, "half a character: \ud83d", {"": None}]
        self.log.append(items)
        self.assertEqual(self.log.last(), items)
        self.assertEqual(self.log.pop(), {"": None})
        for wrong in (float("nan"), b"bytes", {1, 2}):
            with self.assertRaisesRegex(TypeError, "Skein stores JSON"):
                self.log.append([wrong])
        self.assertEqual(len(self.log.last()), 4)

    def test_a_log_is_deleted_with_its_nested_logs(self) -> None:
        for names in (["a"], ["a", "b"], ["a", "x" * 100], ["ab"]):
            Log(self.space, *names).append([1], once="x")
        self.assertEqual(set(logs(self.space, "a")), {("a",), ("a", "b"), ("a", "x" * 100)})
        Log(self.space, "a").clear()
        self.assertEqual(list(logs(self.space)), [("ab",)])
        self.assertEqual({key.split("/")[1] for key in entries_of(self.space, "log/")}, {"ab"})


class States(unittest.TestCase):
    """Snapshot ids are small numbers in these tests. Long values are shared between snapshots."""

    def setUp(self) -> None:
        self.space = new_space()
        self.snapshots = Snapshots(self.space)

    def put(self, id, parent=None, changed=("text",), snapshots=None, namespace="", **values) -> None:
        ref = CheckpointRef("t/1", namespace, id)
        dumps = {name: lambda value=value: ("json", json.dumps(value)) for name, value in values.items()}
        (snapshots or self.snapshots).put(ref, parent, {"id": id}, dumps, changed)

    def values(self, id=None):
        found = self.snapshots.get("t/1", "", id)
        return found and {name: json.loads(text) for name, (_, text) in self.snapshots.load(found).items()}

    def test_the_examples_are_read_and_written(self) -> None:
        example = examples["snapshots"]
        for id, parent, values in example["put"]:
            self.put(id, parent, values.keys(), **values)
            self.assertEqual(self.values(id), values)
        self.assertEqual(entries_of(self.space, ""), example["entries"])

    def test_only_the_tail_of_a_text_that_grew_is_stored(self) -> None:
        self.assertIsNone(self.values())
        text = "".join(f"{at} " for at in range(20_000))
        self.put("1", text=text, other=text)
        before = len(entries_of(self.space, "parts/"))
        self.put("2", "1", text=text + "the end", other="is not even looked at")
        self.put("3", "2", snapshots=Snapshots(self.space), text=text + "the end", other="")
        self.assertEqual(len(entries_of(self.space, "parts/")), before + 1)
        self.assertEqual(self.values(), {"text": text + "the end", "other": text})
        self.assertEqual(self.values("1")["text"], text)

    def test_branches_do_not_mix(self) -> None:
        self.put("1", text="a")
        other = Snapshots(self.space)
        self.put("2", "1", text="b")
        self.put("3", "1", snapshots=other, text="c")
        self.put("4", "2", (), text="")
        self.assertEqual([head.ref.id for head in self.snapshots.heads("t/1")], ["4", "3"])
        self.assertEqual((self.values("3")["text"], self.values("4")["text"]), ("c", "b"))

    def test_a_thread_that_is_deleted_concurrently_continues_with_all_values(self) -> None:
        text = "x" * 10_000
        self.put("1", text=text)
        Snapshots(self.space).delete("t/1")
        self.assertEqual(entries_of(self.space, ""), {})
        self.put("2", "1", (), text=text)
        self.assertEqual(self.values(), {"text": text})

    def test_ordinary_results_are_kept_and_special_ones_are_replaced(self) -> None:
        ref = CheckpointRef("t/1", "", "1")
        for value in ("a", "b"):
            self.snapshots.add_results(ref, "task", "", [(0, "x", ("json", value)), (-3, "stop", ("json", value))])
        self.snapshots.add_results(ref, "task", "", [(at, "x", ("json", "c")) for at in range(2)])
        self.snapshots.add_results(ref, "other", "", [(0, "x", ("json", "d" * 60_000))])
        found = [(result.task, result.number, result.value[1][:1]) for result in self.snapshots.results(ref)]
        self.assertEqual(found, [("other", 0, "d"), ("task", -3, "b"), ("task", 0, "a"), ("task", 1, "c")])

    def test_the_next_snapshot_carries_results_and_the_first_ones_still_count(self) -> None:
        ref, snapshots = CheckpointRef("t/1", "", "1"), AsyncSnapshots(self.space)

        async def step(value: str, id: str) -> None:
            await asyncio.gather(
                snapshots.add_results(ref, "task", "", [(0, "x", ("json", value))]),
                snapshots.put(ref._replace(id=id), "1", {}, {}, ()),
            )
            snapshots.step(ref).has_child, snapshots.step(ref).has_successor = False, None

        with patch("skein_client._async.snapshots.HOLD_S", 3600):
            asyncio.run(step("a", "2"))
            asyncio.run(step("b", "3"))
        self.assertEqual([result.value[1] for result in self.snapshots.results(ref)], ["a"])
        result, snapshot = (self.space.read(key) for key in ("writes/t%2F1//1/task/0", ref._replace(id="2").key))
        self.assertEqual(result.version.split("~")[0], snapshot.version.split("~")[0])
        self.assertIsNotNone(self.values("3"))

    def test_only_the_first_result_of_a_step_waits_and_an_interrupt_makes_it_durable(self) -> None:
        ref, snapshots = CheckpointRef("t/1", "", "1"), AsyncSnapshots(self.space)
        requests: list[tuple[str, bool, bool]] = []

        async def record(_texts, operations, *, is_followed, settings, **_rest) -> None:
            requests.append((operations[0]["value"]["task"], is_followed, "announce" in settings))

        async def step() -> None:
            first = asyncio.create_task(snapshots.add_results(ref, "first", "", [(0, "x", ("json", "1"))]))
            await asyncio.sleep(0)
            await asyncio.wait_for(snapshots.add_results(ref, "second", "", [(0, "x", ("json", "2"))]), 60)
            await snapshots.add_results(ref, "asks", "", [(-3, "stop", ("json", "3"))], is_interrupt=True)
            for held in snapshots._held.values():
                held.released.set()
            await first

        with patch("skein_client._async.snapshots.HOLD_S", 3600), patch.object(AsyncTexts, "write", record):
            asyncio.run(step())
        self.assertEqual(requests, [("second", True, False), ("asks", False, True), ("first", False, True)])

    def test_a_thread_that_is_copied_newest_first_goes_on_from_its_end(self) -> None:
        for id, parent in (("3", "2"), ("2", "1"), ("1", None)):
            self.put(id, parent)
        self.assertEqual(self.snapshots.get("t/1").ref.id, "3")
        self.put("4", "3")
        self.assertEqual(self.snapshots.get("t/1").ref.id, "4")
        self.assertEqual(list(client.conflicts.list(space=self.space.name)), [])

    def test_a_thread_goes_on_from_a_slow_clock_and_from_snapshots_that_0_5_wrote(self) -> None:
        for id, is_old in (("3", True), ("4", False), ("5", True), ("6", True), ("1", False), ("2", False)):
            parent = self.snapshots.get("t/1")
            if is_old:
                names = {"thread": "t/1", "namespace": "", "id": id, **({"parent": parent.ref.id} if parent else {})}
                self.space.register(CheckpointRef("t/1", "", id).key).set({**names, "state": '{"values":[]}'})
            else:
                self.put(id, parent.ref.id)
                self.snapshots.prune("t/1", 1)
            self.assertEqual(self.snapshots.get("t/1").ref.id, id)
        self.assertEqual(self.space.read("threads/t%2F1").concurrent or [], [])

    def test_old_snapshots_are_pruned_with_what_only_they_needed(self) -> None:
        shared = "s" * 10_000
        for at in range(1, 7):
            self.put(f"{at}", f"{at - 1}" if at > 1 else None, text=f"{at}" * 10_000, shared=shared)
            ref = CheckpointRef("t/1", "", f"{at}")
            self.snapshots.add_results(ref, "task", "", [(0, "x", ("json", f"{at}" * 60_000))])
        self.put("15", namespace="step:1", text="over")
        self.put("65", namespace="step:6", text="runs")
        self.snapshots.prune("t/1", 3)
        self.snapshots.prune("t/1", 2)
        self.assertEqual([item.ref.id for item in self.snapshots.list("t/1")], ["6", "5", "65"])
        self.assertEqual(self.values("5"), {"text": "5" * 10_000, "shared": shared})
        self.assertEqual(len(self.snapshots.results(CheckpointRef("t/1", "", "6"))), 1)
        held = "".join(map(str, entries_of(self.space, "").values()))
        self.assertFalse(any(f"{at}" * 1_000 in held for at in range(1, 4)))
        self.snapshots.prune("t/1", 1, lambda item: ["whole"] if item.ref.id == "6" else [])
        self.assertEqual([item.ref.id for item in self.snapshots.list("t/1", "")], ["6", "5"])

    def test_a_snapshot_that_lacks_pieces_fails_until_it_is_pruned(self) -> None:
        self.put("1", text="a")
        self.snapshots.put(CheckpointRef("t/1", "", "2"), "1", {"long": "x" * 60_000}, {}, ())
        for key in entries_of(self.space, "parts/"):
            if "~" not in key:
                self.space.delete(key)
        with patch.dict("skein_client._texts._recent", clear=True):
            with self.assertRaises(SkeinError) as raised:
                self.snapshots.get("t/1")
            self.assertEqual(raised.exception.code, "checkpoint_incomplete")
            self.assertEqual(raised.exception.details["parent"], "1")
            self.snapshots.get("t/1", "", "1")
            self.put("3", "1", text="b")
            self.snapshots.prune("t/1", 1)
            self.assertEqual([snapshot.ref.id for snapshot in self.snapshots.list("t/1")], ["3"])

    def test_a_host_that_continues_while_another_prunes_keeps_its_branch(self) -> None:
        slow = Snapshots(connect(agent="bob").space(self.space.name))
        text = "x" * 10_000
        self.put("1", snapshots=slow, text=text)
        self.put("2", "1", text="y" * 10_000)
        self.snapshots.prune("t/1", 1)
        self.assertIsNone(self.values("1"))
        transact = texts.transact

        def without_condition(access, operations, based_on, is_followed, **settings):
            others = {key: version for key, version in based_on.items() if not key.startswith("checkpoints/")}
            return transact(access, operations, others, is_followed, **settings)

        # The host has not seen the pruning, as if it were connected to another node.
        with patch.object(texts, "transact", without_condition):
            self.put("3", "1", (), snapshots=slow, text=text)
        self.snapshots.prune("t/1", 1)
        self.assertEqual(self.values(), {"text": text})
        for id, parent in (("4", "2"), ("5", "4"), ("6", "5")):
            self.put(id, parent, text=id * 10_000)
            self.snapshots.prune("t/1", 1)
        self.put("7", "3", (), snapshots=slow, text=text)
        self.assertEqual(self.values(), {"text": text})

    def test_a_node_restart_does_not_lose_a_final_snapshot(self) -> None:
        send = Access.send

        def forgets(access, call):
            return {} if b'"durability":"memory"' in call.text else send(access, call)

        text = "".join(map(str, range(300_000)))
        asking, large = CheckpointRef("t/1", "", "1"), CheckpointRef("t/1", "", "2")
        with patch.object(Access, "send", forgets):
            self.snapshots.add_results(asking, "task", "", [(-3, "stop", ("json", "?"))])
            self.snapshots.put(asking, None, {}, {}, (), is_followed=True)
            self.snapshots.put(large, None, {}, {"text": lambda: ("json", json.dumps(text))}, (), is_followed=True)
        with patch.dict("skein_client._texts._recent", clear=True):
            self.assertEqual((self.values("1"), self.values("2")), ({}, {"text": text}))

    def test_a_piece_that_is_marked_for_deletion_is_written_again(self) -> None:
        self.put("1", text="x" * 10_000)
        self.put("2", "1", text="y")
        self.snapshots.prune("t/1", 1)
        before = {entry.key: entry.version for entry in self.space.entries("parts/") if "~" not in entry.key}
        self.put("3", "2", text="x" * 10_000)
        self.assertEqual(entries_of(self.space, "parts/t%2F1/~unused-"), {})
        self.assertTrue(before and all(self.space.read(key).version != version for key, version in before.items()))

    def test_a_list_of_all_threads_reads_only_the_results_of_those_it_yields(self) -> None:
        for thread in "abc":
            ref = CheckpointRef(thread, "", "1")
            self.snapshots.put(ref, None, {}, {}, ())
            self.snapshots.add_results(ref, "task", "", [(0, "x", ("json", thread))])
        with patch.object(Access, "entries", autospec=True, side_effect=Access.entries) as listed:
            found = list(self.snapshots.with_results(islice(self.snapshots.list(), 2), 100))
        self.assertEqual([len(rows) for _, rows in found], [1, 1])
        self.assertEqual([call.args[1] for call in listed.call_args_list[1:]], ["writes/a//1/", "writes/b//1/"])


class Purges(unittest.TestCase):
    def setUp(self) -> None:
        self.space = new_space()

    def keys(self) -> set[str]:
        return {*entries_of(self.space, ""), *entries_of(self.space, ".skein/task/")}

    def take_turn(self, id: str, lock: str) -> None:
        task = self.space.tasks.begin(f"turn/{id}", input="a secret")

        async def turn() -> None:
            async with taking_turn(self.space, task, lock, "wait"):
                await ask(self.space, task, 0, "Send a secret?")

        with self.assertRaises(Later):
            asyncio.run(turn())

    def check_purge(self, write, purge) -> None:
        for id in ("t-10", "t-1/b"):
            write(id)
        others = self.keys()
        write("t-1")
        own = self.keys() - others
        with self.assertRaises(NotFoundError):
            purge("t-")
        self.assertEqual(set(purge("t-1", dry_run=True).keys), own)
        self.assertEqual(purge("t-1").matched, len(own))
        self.assertEqual(self.keys(), others)
        self.assertEqual([item for key in own for item in self.space.history(key) if item.changes], [])

    def test_a_log_is_erased_with_its_turns_and_questions(self) -> None:
        def write(id: str) -> None:
            log = Log(self.space, id)
            self.take_turn(id, f"{log.path}turn")
            log.append(["a secret" * 10_000])
            Log(self.space, id, "nested").append(["a secret"])

        self.check_purge(write, lambda id, **options: Log(self.space, id).purge(**options))

    def test_a_thread_is_erased_with_its_turns_and_questions(self) -> None:
        snapshots = Snapshots(self.space)

        def write(id: str) -> None:
            ref = CheckpointRef(id, "", "1")
            self.take_turn(id, f"parts/{path_of(id)}~turn")
            snapshots.put(ref, None, {}, {"text": lambda: ("text", "a secret" * 10_000)}, ["text"])
            snapshots.add_results(ref, "task", "", [(0, "x", ("text", "a secret"))])

        self.check_purge(write, snapshots.purge)

    def test_a_writer_of_a_conversation_cannot_make_its_purge_erase_other_tasks_or_fail(self) -> None:
        self.take_turn("ada", f"{Log(self.space, 'ada').path}turn")
        self.space.tasks.begin("refund/1", effect={}).finish(receipt="re_1")
        others, ids = self.keys(), sorted(task.id for task in self.space.tasks.list())
        log = Log(self.space, "eve")
        self.take_turn("eve", f"{log.path}turn")
        for id in (*ids[1:], "", "malformed", 7):
            self.space.set(f"{log.path}turns").add(id)
        self.space.register(f"{log.path}turn").set(ids[0])
        result = log.purge()
        self.assertEqual(self.keys(), others)
        self.assertEqual(result.spared_tasks, ids)

    def test_a_misspelt_call_purges_nothing(self) -> None:
        self.space.register("user/1").set(1)
        with self.assertRaises(TypeError):
            self.space.purge(prefixes="user/2")
        with self.assertRaises(TypeError):
            self.space.purge(prefixes=["user/"], dryrun=True)
        self.assertEqual(self.space.purge(prefixes=["user/"]).keys, ["user/1"])


class Turns(unittest.TestCase):
    def setUp(self) -> None:
        self.space = new_space()

    async def take(self, task, if_busy, work=None) -> None:
        async with taking_turn(self.space, task, "turns", if_busy):
            if work is not None:
                await work()

    def test_a_misspelt_if_busy_cancels_no_turn(self) -> None:
        first, second = self.space.tasks.begin("turn/1"), self.space.tasks.begin("turn/2")
        asyncio.run(self.take(first, "wait"))
        with self.assertRaisesRegex(ValueError, "if_busy must be"):
            asyncio.run(self.take(second, "reject"))
        self.assertEqual(self.space.tasks.get("turn/1").state, "running")

    def test_a_blocking_worker_that_loses_its_turn_gets_an_error_and_no_cancellation(self) -> None:
        task, lost = self.space.tasks.begin("turn/1"), []
        task.on_lost = on_lost = lambda: lost.append(True)

        async def work() -> None:
            self.space.tasks.decide("turn/1", "drop")
            with self.assertRaises(StaleFenceError):
                task.note("as a heartbeat would")
            await asyncio.sleep(60)

        # `tasks.work` survives an Exception, and CancelledError is none.
        with self.assertRaises(StaleFenceError):
            asyncio.run(self.take(task, "wait", work))
        self.assertEqual((lost, task.on_lost), ([True], on_lost))


class WithAsyncio(unittest.TestCase):
    def test_neither_client_blocks_the_loop_or_starts_a_thread(self) -> None:
        async def use(connector) -> None:
            async with proxy_on_this_loop() as address:
                space = connector(address, agent="ada", timeout_ms=0).space(uuid4().hex)
                log, snapshots = AsyncLog(space, "chat"), AsyncSnapshots(space)
                await log.append(["first"])
                await asyncio.gather(*(AsyncLog(space, "chat").append([at, "x" * 60_000]) for at in range(5)))
                self.assertEqual((await log.pop(), len(await log.last())), ("x" * 60_000, 10))
                self.assertEqual([names async for names in logs_async(space)], [("chat",)])
                await log.clear()
                for id, parent in (("1", None), ("2", "1"), ("3", "2")):
                    ref = CheckpointRef("t", "", id)
                    await snapshots.put(ref, parent, {}, {"text": lambda id=id: ("text", id * 10_000)}, ["text"])
                    await snapshots.add_results(ref, "task", "", [(0, "x", ("text", id))])
                    await snapshots.prune("t", 1)
                [head] = await snapshots.heads("t")
                with patch.dict("skein_client._texts._recent", clear=True):
                    self.assertEqual(await snapshots.load(head), {"text": ("text", "3" * 10_000)})

        for connector in (connect, connect_async):
            with self.subTest(connector.__name__), patch.object(threading.Thread, "start", side_effect=AssertionError):
                asyncio.run(use(connector))

    def test_the_blocking_forms_take_a_space_of_the_asyncio_client(self) -> None:
        space = connect_async(agent="ada").space(uuid4().hex)
        asyncio.run(AsyncLog(space, "chat").append(["question"]))
        Log(space, "chat").append(["answer"])
        self.assertEqual(Log(space, "chat").last(), ["question", "answer"])


if __name__ == "__main__":
    unittest.main()
