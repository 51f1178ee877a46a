"""The contract of logs and snapshots. Run by src/service/http/python.test.ts, against the node in SKEIN_NODE."""

import json
import os
import signal
import threading
import time
import unittest
from itertools import islice
from pathlib import Path
from unittest.mock import patch
from uuid import uuid4

from skein_client import SkeinError, connect
from skein_client.group_commit import GroupCommit
from skein_client.log import Log, logs
from skein_client.snapshots import CheckpointRef, Snapshots
from skein_client.texts import path_of

examples = json.loads((Path(__file__).parents[3] / "docs/internals/conversations.json").read_text())


def new_space(agent: str = "ada"):
    return connect(agent=agent).space(f"s-{uuid4().hex}")


def entries_of(space, prefix: str):
    return {entry["key"]: entry["value"] for entry in space.list(prefix)}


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
                with patch("time.time_ns", lambda at_ms=call["atMs"]: at_ms * 1_000_000):
                    log.append(call["items"], once=call["once"])
            self.assertEqual(entries_of(written, "log"), example["entries"])
            read.transact(
                [{"key": k, "type": "register", "op": "set", "value": v} for k, v in example["entries"].items()]
            )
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
        with patch("time.time_ns", lambda: 0):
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
        self.log.append(["question"])
        other = Log(self.space, "order/9")
        other.last()
        self.log.append(["a", "b"])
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
        with patch.dict("skein_client.texts._recent", clear=True):
            with self.assertRaises(SkeinError) as raised:
                self.snapshots.get("t/1")
            self.assertEqual(raised.exception.code, "checkpoint_incomplete")
            self.assertEqual(raised.exception.details["parent"], "1")
            self.put("3", "1", text="b")
            self.snapshots.prune("t/1", 1)
            self.assertEqual([snapshot.ref.id for snapshot in self.snapshots.list("t/1")], ["3"])

    def test_a_host_that_continues_while_another_prunes_keeps_its_branch(self) -> None:
        slow = Snapshots(new_client_space := connect(agent="bob").space(self.space.name))
        text = "x" * 10_000
        self.put("1", snapshots=slow, text=text)
        self.put("2", "1", text="y" * 10_000)
        self.snapshots.prune("t/1", 1)
        self.assertIsNone(self.values("1"))
        transact = new_client_space.transact

        def without_condition(operations, based_on, **options):
            others = {key: version for key, version in based_on.items() if not key.startswith("checkpoints/")}
            return transact(operations, based_on=others, **options)

        # The host has not seen the pruning, as if it were connected to another node.
        with patch.object(new_client_space, "transact", without_condition):
            self.put("3", "1", (), snapshots=slow, text=text)
        self.snapshots.prune("t/1", 1)
        self.assertEqual(self.values(), {"text": text})
        for id, parent in (("4", "2"), ("5", "4"), ("6", "5")):
            self.put(id, parent, text=id * 10_000)
            self.snapshots.prune("t/1", 1)
        self.put("7", "3", (), snapshots=slow, text=text)
        self.assertEqual(self.values(), {"text": text})

    def test_a_node_restart_does_not_lose_a_final_snapshot(self) -> None:
        transact = self.space.transact

        def forgets(operations, **options):
            return None if options.get("wait") == "none" else transact(operations, **options)

        text = "".join(map(str, range(300_000)))
        asking, large = CheckpointRef("t/1", "", "1"), CheckpointRef("t/1", "", "2")
        with patch.object(self.space, "transact", forgets):
            self.snapshots.add_results(asking, "task", "", [(-3, "stop", ("json", "?"))])
            self.snapshots.put(asking, None, {}, {}, (), is_followed=True)
            self.snapshots.put(large, None, {}, {"text": lambda: ("json", json.dumps(text))}, (), is_followed=True)
        with patch.dict("skein_client.texts._recent", clear=True):
            self.assertEqual((self.values("1"), self.values("2")), ({}, {"text": text}))

    def test_writes_of_several_threads_are_batched(self) -> None:
        is_free, requests = threading.Event(), []
        transact = self.space.transact

        def slow(operations, **options):
            requests.append(operations)
            is_free.wait(10)
            return transact(operations, **options)

        with patch.object(self.space, "transact", slow):
            first = threading.Thread(target=self.put, args=("1",), kwargs={"text": "a"})
            first.start()
            while not requests:
                time.sleep(0.01)
            # The graph already has results for the third snapshot, so the second does not wait.
            writes = [(id, f"task {at}") for id in "23" for at in range(5)]
            add = self.snapshots.add_results
            others = [
                threading.Thread(target=add, args=(CheckpointRef("t/1", "", id), name, "", [(0, "x", ("json", id))]))
                for id, name in writes
            ]
            for other in others:
                other.start()
            while len(self.snapshots._group._waiting) < len(writes):
                time.sleep(0.01)
            self.put("2", "1", text="b")
            is_free.set()
            for thread in (first, *others):
                thread.join()
        self.assertEqual(len(requests), 2)
        self.put("3", "2", text="c")
        self.assertEqual([self.values(id)["text"] for id in "123"], ["a", "b", "c"])
        self.assertEqual([len(self.snapshots.results(CheckpointRef("t/1", "", id))) for id in "123"], [0, 5, 5])

    def test_a_busy_node_gets_the_writes_of_several_threads_once(self) -> None:
        group = GroupCommit(self.space)
        with patch.object(self.space, "transact", side_effect=SkeinError(503, {"code": "busy"})) as transact:
            with group._sending:
                group.transact([{"key": "a"}], is_followed=True)
            with self.assertRaises(SkeinError):
                group.transact([{"key": "b"}])
        self.assertEqual([len(call.args[0]) for call in transact.call_args_list], [2])

    def test_a_forked_process_does_not_wait_for_a_thread_of_its_parent(self) -> None:
        with self.snapshots._group._sending:
            child = os.fork()
            if child == 0:
                signal.alarm(10)
                try:
                    self.put("1", text="a")
                    os._exit(0)
                finally:
                    os._exit(1)
            self.assertEqual(os.waitpid(child, 0)[1], 0)
        self.assertEqual(self.values(), {"text": "a"})

    def test_a_list_of_all_threads_reads_only_the_results_of_those_it_yields(self) -> None:
        for thread in "abc":
            ref = CheckpointRef(thread, "", "1")
            self.snapshots.put(ref, None, {}, {}, ())
            self.snapshots.add_results(ref, "task", "", [(0, "x", ("json", thread))])
        with patch.object(self.space, "list", wraps=self.space.list) as listed:
            found = list(self.snapshots.with_results(islice(self.snapshots.list(), 2), 100))
        self.assertEqual([len(rows) for _, rows in found], [1, 1])
        self.assertEqual([call.args[0] for call in listed.call_args_list[1:]], ["writes/a//1/", "writes/b//1/"])


if __name__ == "__main__":
    unittest.main()
