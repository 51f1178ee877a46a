"""Run by src/service/http/python.test.ts against a real node, whose address is in SKEIN_NODE."""

import asyncio
import json
import os
import signal
import threading
import time
import unittest
import warnings
from http.server import BaseHTTPRequestHandler, HTTPServer

from skein_client import RejectedError, SkeinError, Stop, Stopped, Unknown, connect, connect_async
from skein_client.queries import live_events
from skein_client.remembered_reads import SOLE_READER, Read, RememberedReads
from skein_client.turns import begin

client = connect(agent="agent-py")
space = client.space("fleet")


class Entries(unittest.TestCase):
    def test_entries(self) -> None:
        self.assertIsNone(space.get("t/1"))
        first = space.set("t/1", {"status": "todo", "size": 1}, reason="für Ada")
        self.assertTrue(first["durable"])
        space.transact([{"key": "t/2", "type": "record", "op": "set", "fields": {"status": "done"}}])
        self.assertEqual([entry["key"] for entry in space.list("t/")], ["t/1", "t/2"])
        self.assertEqual([change["reason"] for change in space.history("t/1")], ["für Ada"])
        with self.assertRaises(SkeinError) as rejected:
            space.write("t/1", {"type": "counter", "op": "incr", "by": 1})
        self.assertEqual((rejected.exception.code, rejected.exception.status), ("type_mismatch", 409))
        space.set("t/1", {"status": "doing"})
        with self.assertRaises(SkeinError) as rejected:
            space.delete("t/1", based_on=first["version"])
        self.assertEqual(rejected.exception.code, "version_mismatch")
        space.delete("t/1")
        self.assertIsNone(space.get("t/1"))

    def test_bytes_and_objects_that_look_like_them_are_written_back_unchanged(self) -> None:
        files = client.space("files")
        fields = {"scan": b"\x00\xff", "pages": [b""], "alike": {"$base64": "AP8="}, "more": {"$$base64": b"\x01"}}
        files.set("original", fields)
        files.set("copy", files.get("original")["value"])
        self.assertEqual([entry["value"] for entry in files.list("")], [fields, fields])
        read = files.get("copy")
        read.update(lambda value: {"scan": value["scan"] + b"\x02"})
        self.assertEqual([read["value"]["scan"], files.get("copy")["value"]["scan"]], [b"\x00\xff\x02"] * 2)

    def test_queries(self) -> None:
        jobs = client.space("queried")
        self.assertEqual((jobs.query()["rows"], jobs.count()["count"], jobs.indexes()), ([], 0, []))
        jobs.create_index(["at"])
        for at in range(3):
            jobs.set(f"job/{at}", {"status": "failed", "at": at})
        first = jobs.query(where={"at": {"gt": 0}}, order_by="at", order="desc", select=["at"], limit=1)
        row = {"key": "job/2", "value": {"at": 2}, "version": jobs.get("job/2")["version"]}
        self.assertEqual((first["rows"], first["index"]), ([row], "(at)"))
        second = jobs.query(order_by=["at"], order="desc", cursor=first["cursor"])
        self.assertEqual([row["key"] for row in second["rows"]], ["job/1", "job/0"])
        self.assertEqual(asyncio.run(connect_async().space("queried").count(where={"at": 1}))["count"], 1)
        with self.assertRaisesRegex(SkeinError, "is not an operator"):
            jobs.query(where={"at": {"over": 1}})
        with self.assertWarnsRegex(UserWarning, "no examined record has the field stauts"):
            self.assertEqual(jobs.query(where={"stauts": "failed"})["missingFields"], ["stauts"])
        jobs.drop_index(["at"])
        self.assertEqual(jobs.indexes(), [])

    def test_a_live_query_that_starts_over_yields_only_the_differences(self) -> None:
        def rows(**digests: str) -> list[dict[str, str]]:
            return [{"kind": "row", "key": key, "digest": digest} for key, digest in digests.items()]

        ready, reset = {"kind": "ready"}, {"kind": "reset"}
        sent = [*rows(a="1", b="1", c="1"), ready, reset, *rows(a="1", b="2", d="1"), ready]
        events = [(event["kind"], event.get("key")) for event in live_events(sent, True, False)]
        self.assertEqual(events[3:], [("ready", None), ("update", "b"), ("enter", "d"), ("leave", "c")])
        self.assertEqual(list(live_events(sent[4:], True, True)), sent[4:])

    def test_a_stale_write_is_rejected_with_the_current_value_and_version(self) -> None:
        mine, theirs = client.space("based"), connect(agent="other").space("based")
        version = mine.set("a", {"status": "todo"}, based_on="")["version"]
        current = theirs.set("a", {"status": "done"}, based_on=version)["version"]
        late = {"key": "b", "type": "record", "op": "set", "fields": {"status": "late"}}
        mine.tasks.add("check/1", None)
        with mine.tasks.next("check") as task:
            for write in (
                lambda: mine.set("a", {"status": "late"}, based_on=version),
                lambda: mine.set("a", {"status": "late"}, based_on=""),
                lambda: mine.set("b", {"status": "late"}, based_on={"a": version}),
                lambda: mine.delete("a", based_on=version),
                lambda: mine.transact([late], based_on={"a": version}),
                lambda: asyncio.run(connect_async(agent="agent-py").space("based").delete("a", based_on=version)),
                lambda: task.write([late], based_on={"a": version}),
                lambda: task.finish(operations=[late], based_on={"a": version}),
            ):
                with self.assertRaises(SkeinError) as rejected:
                    write()
                error = rejected.exception
                self.assertEqual((error.code, error.status), ("version_mismatch", 412))
                self.assertEqual((error.value, error.version), ({"status": "done"}, current))
            self.assertIsNone(mine.get("b"))
            task.finish(operations=[late], based_on={"a": current})
        self.assertEqual(mine.get("b")["value"], {"status": "late"})

    def test_a_retried_write_is_applied_once(self) -> None:
        for _ in range(2):
            written = space.write("runs", {"type": "counter", "op": "incr", "by": 1}, idempotency_key="run-1")
        self.assertTrue(written["replayed"])
        for _ in range(6):
            space.write("runs", {"type": "counter", "op": "incr", "by": 1})
        self.assertEqual(space.get("runs")["value"], 7)

    def test_memories(self) -> None:
        memory = client.memory
        first = memory.add("prefers e-mail", about="customers/bob", reason="said so on the phone")
        self.assertTrue(first["isNew"])
        self.assertFalse(memory.add("prefers e-mail", about="customers/bob")["isNew"])
        memory.add("prefers letters", about="customers/bob", replaces=first["id"])
        memory.set("customers/bob", "profile", {"language": "en"})
        [best] = memory.search("how do we write letters?", about="customers", limit=1)
        self.assertEqual((best["value"], best["by"]), ({"text": "prefers letters"}, "agent-py"))
        self.assertEqual([item["value"] for item in memory.list("customers", key="profile")], [{"language": "en"}])
        self.assertTrue(memory.remove(best["id"], reason="he asked us to"))
        self.assertEqual(len(list(memory.list("customers"))), 1)
        facts = [{"about": f"orders/{at}", "text": "is paid"} for at in range(1_000)]
        self.assertEqual(sum(item["isNew"] for item in memory.add_all(facts)), 1_000)

    def test_a_memory_is_merged_with_the_changes_since_it_was_read(self) -> None:
        # The client computes the ids of these names as the node does.
        for about, key in (("eve", "profile"), ("a%2Fb/#/", "ü" * 41), ("x" * 81, "")):
            ada, bob = client.space("merged").memory, client.space("merged").memory
            self.assertEqual([*ada.list(about, key=key), *bob.list(about, key=key)], [])
            ada.set(about, key, {"city": "Lima"})
            id = bob.set(about, key, {"language": "en"})["id"]
            [read] = ada.list(about, key=key)
            bob.set(about, key, {"language": "it"})
            read["value"]["city"] = "Rome"
            ada.set(about, key, read["value"])
            entry = client.space("merged").get(id)
            self.assertEqual(entry["value"]["value"], {"city": "Rome", "language": "it"})
            self.assertNotIn("conflicts", entry)
            ada.set(about, key, {**read["value"], "language": "de"})
            self.assertEqual(len(client.space("merged").get(id)["conflicts"]), 1)

    def test_the_oldest_reads_are_forgotten_first(self) -> None:
        reads = RememberedReads(10_000)
        for at in range(100):
            for id in ("hot", f"cold {at}"):
                reads.remember(SOLE_READER, id, Read(id, "x" * 1_000))
        found = [reads.find(SOLE_READER, id) is not None for id in ("hot", "cold 99", "cold 90")]
        self.assertEqual(found, [True, True, False])

    def test_a_call_fails_when_it_is_stopped_or_the_node_is_unreachable(self) -> None:
        stop = Stop()
        threading.Timer(0.2, stop.set).start()
        with self.assertRaises(Stopped), stop.scope():
            space.tasks.next("nothing", wait_ms=20_000)
        with self.assertRaisesRegex(SkeinError, "127.0.0.1:1: .*refused.*127.0.0.1:2: .*skein up") as failed:
            connect("http://127.0.0.1:1, http://127.0.0.1:2", timeout_ms=1_000).space("s").set("k", {})
        self.assertEqual(failed.exception.code, "peer_unreachable")

    def test_a_write_fails_if_its_peers_do_not_confirm_it(self) -> None:
        increment = {"type": "counter", "op": "incr", "by": 1}
        with self.assertRaises(SkeinError) as failed:
            connect(timeout_ms=1_500).space("fleet").write("unmet", increment, wait="peers:1")
        self.assertEqual((failed.exception.code, failed.exception.retryable), ("replication_timeout", False))
        self.assertFalse(space.write("unmet", increment, wait="none")["durable"])
        self.assertEqual(space.get("unmet")["value"], 2)

    @unittest.skipUnless(hasattr(os, "fork"), "Windows has no fork")
    def test_a_forked_process_has_its_own_threads_and_connections(self) -> None:
        forked = connect_async()
        asyncio.run(forked.status())
        with warnings.catch_warnings():
            warnings.simplefilter("ignore")  # Threads and forks are a known risk.
            child = os.fork()
        if child == 0:
            signal.alarm(10)
            try:
                asyncio.run(forked.status())
                os._exit(0)
            finally:
                os._exit(1)
        self.assertEqual(os.waitpid(child, 0)[1], 0)

    def test_a_budget_is_created_once_and_is_not_overspent(self) -> None:
        tokens = space.budget("tokens")
        tokens.grant_once(100)
        tokens.grant_once(100)
        tokens.spend(10)
        reserved = tokens.reserve(50, ttl_ms=60_000)
        tokens.settle(reserved, 30)
        tokens.refund(tokens.reserve(20))
        for rejected, code in (
            (lambda: tokens.spend(61), "budget_exceeded"),
            (lambda: tokens.refund(reserved), "invalid_operation"),
        ):
            with self.assertRaises(SkeinError) as rejection:
                rejected()
            self.assertEqual(rejection.exception.code, code)
        self.assertEqual(tokens.get()["available"], 60)


class Watching(unittest.TestCase):
    def test_a_watch_with_values_includes_the_values_of_documents(self) -> None:
        space.set("w/0", {})
        with_token = space.watch("w/")
        threading.Timer(0.3, space.set, ["w/1", {"size": 1}]).start()
        since = next(with_token)["token"]
        space.write("w/2", {"type": "doc", "op": "set", "path": ["title"], "value": "Plan"})
        space.write("w/3", {"type": "register", "op": "set", "value": None})
        space.delete("w/3")
        events = space.watch("w/", since=since, values=True)
        seen = [next(events) for _ in range(3)]
        self.assertEqual([event.get("value") for event in seen], [{"title": "Plan"}, None, None])
        space.set("w/1", {"size": 2})
        self.assertEqual(next(events)["value"], {"size": 2})

    def test_a_watch_resumes_after_the_last_event(self) -> None:
        def event(token, name, **data) -> str:
            return f"id: {token}\nevent: {name}\ndata: {json.dumps({'kind': name, **data})}\n\n"

        responses = {
            None: ": open\n\nid: t1\n\n",
            "t1": event("t2", "change", key="a") + event("t3", "gap", cause="slow") + event("t9", "change", key="late"),
            "t3": event("t4", "gap", cause="pruned") + "event: end\ndata: {\"reason\": \"closing\"}\n\n",
            "t4": event("t5", "change", key="b") + "event: end\ndata: {\"reason\": \"over\"}\n\n",
        }

        class Node(BaseHTTPRequestHandler):
            def do_GET(self) -> None:
                self.send_response(200)
                self.end_headers()
                self.wfile.write(responses[self.headers["last-event-id"]].encode())

            def log_message(self, *_) -> None:
                pass

        with HTTPServer(("127.0.0.1", 0), Node) as server:
            threading.Thread(target=server.serve_forever, daemon=True).start()
            events = connect(f"http://127.0.0.1:{server.server_port}").space("s").watch()
            seen = [event.get("key", event.get("cause")) for event in events]
            server.shutdown()
        self.assertEqual(seen, ["a", "pruned", "b"])


class Work(unittest.TestCase):
    def work(self, name, do, **options) -> None:
        stop = Stop()
        worker = threading.Thread(target=space.tasks.work, args=(name, do), kwargs={"stop": stop, **options})
        worker.start()
        self.addCleanup(worker.join, 10)
        self.addCleanup(stop.set)

    def test_a_lease_is_renewed_and_the_result_recorded(self) -> None:
        def review(task):
            task.note("read it")
            time.sleep(1.5)
            task.write([{"key": "pr/40", "type": "record", "op": "set", "fields": {"state": "approved"}}])
            return {"pr": task.input["pr"], "fence": task.fence}

        space.tasks.add("review/40", {"pr": 40})
        space.tasks.add("review/40", {"pr": 40})
        with self.assertRaises(SkeinError) as rejected:
            space.tasks.add("review/40", {"pr": 41})
        self.assertEqual(rejected.exception.code, "idempotency_conflict")
        self.work("review", review, lease_ms=1_000)
        self.work("review", review, lease_ms=1_000)
        self.assertEqual(space.tasks.get("review/40", wait_ms=10_000)["result"], {"pr": 40, "fence": 1})
        self.assertEqual(space.get("pr/40")["value"], {"state": "approved"})
        self.assertEqual([task["id"] for task in space.tasks.list(name="review", state="done")], ["review/40"])

    def test_an_effect_keeps_its_key_until_it_is_certain_that_nothing_happened(self) -> None:
        keys = []

        def refund(task):
            keys.append(task.idempotency_key)
            if len(keys) == 1:
                raise OSError("the connection was lost")
            if len(keys) == 2:
                order = {"key": "order/9", "type": "record", "op": "set", "fields": {"state": "refunded"}}
                task.finish({"paid": 9}, receipt="re_1", operations=[order])

        space.tasks.add("refund/9", 9, effect={"idempotencyWindowMs": 86_400_000})
        self.work("refund", refund)
        self.assertEqual(space.tasks.get("refund/9", wait_ms=10_000)["receipt"], "re_1")
        self.assertEqual(keys[0], keys[1])
        self.assertEqual(space.get("order/9")["value"], {"state": "refunded"})

    def test_an_in_doubt_effect_is_not_retried_blindly(self) -> None:
        calls = []
        space.tasks.add("mail/1", "ada", effect={})
        self.assertFalse(space.tasks.next("mail", lease_ms=100).is_doubtful)  # and this worker dies
        self.work("mail", calls.append)
        self.assertEqual(space.tasks.get("mail/1", wait_ms=10_000)["escalation"]["reason"], "unknown")
        [conflict] = [item for item in client.conflicts.list("fleet") if item["keys"] == [".skein/task/mail/1"]]
        choice = {"kind": "write", "value": "done mail-7"}
        with self.assertRaises(SkeinError) as rejected:
            client.conflicts.resolve({**conflict, "revision": "old"}, choice)
        self.assertEqual(rejected.exception.code, "version_mismatch")
        client.conflicts.resolve(client.conflicts.get(conflict["id"]), choice, "ada has it")
        self.assertEqual(space.tasks.get("mail/1")["receipt"], "mail-7")
        self.assertEqual(calls, [])

    def test_a_worker_that_has_lost_its_task_does_not_end_well(self) -> None:
        lost = threading.Event()
        space.tasks.add("slow/1")
        with self.assertRaises(SkeinError) as failed, space.tasks.next("slow", lease_ms=1_500) as task:
            task.on_lost = lost.set
            space.tasks.decide("slow/1", "drop")
            self.assertTrue(lost.wait(60))
        self.assertEqual(failed.exception.code, "stale_fence")

    def test_a_misspelt_if_busy_cancels_no_turn(self) -> None:
        first, second = space.tasks.begin("turn/1"), space.tasks.begin("turn/2")
        asyncio.run(begin(space, first, "turns", "wait"))
        with self.assertRaisesRegex(ValueError, "if_busy must be"):
            asyncio.run(begin(space, second, "turns", "reject"))
        self.assertEqual(space.tasks.get("turn/1")["state"], "running")

    def test_a_contradiction_is_reported_once(self) -> None:
        space.set("plan/deploy", {"text": "Deploy on Friday."})
        space.set("plan/freeze", {"text": "Freeze all deploys this week."})
        keys = ["plan/deploy", "plan/freeze"]
        conflict = client.conflicts.report("fleet", keys, "Friday is within the freeze", severity="high")
        self.assertEqual((conflict["rule"], conflict["severity"], conflict["keys"]), ("raised", "high", keys))
        self.assertEqual(client.conflicts.report("fleet", keys, "again")["id"], conflict["id"])
        self.assertEqual(client.conflicts.resolve(conflict, {"kind": "keep-both"}), "closed")

    def test_values_are_declared_last_write_wins(self) -> None:
        client.conflicts.last_write_wins("beats", add=["seenAt", {"prefix": "cache/"}])
        self.assertEqual(client.conflicts.last_write_wins("beats", remove=["seenAt"]), [{"prefix": "cache/"}])

    def test_a_conflict_is_decided_with_corrections(self) -> None:
        space.set("clash/deploy", {"day": "Friday", "owner": "ada"})
        space.set("clash/freeze", {"from": "Thursday"})
        conflict = client.conflicts.report("fleet", ["clash/deploy", "clash/freeze"], "Friday is within the freeze")
        entries = {"clash/deploy": {"day": "Monday"}, "clash/freeze": None}
        self.assertEqual(client.conflicts.resolve(conflict, {"kind": "write", "entries": entries}), "closed")
        self.assertEqual(space.get("clash/deploy")["value"], {"day": "Monday", "owner": "ada"})
        self.assertFalse(space.record("clash/freeze").get()["exists"])

    def test_conflicts_are_resolved_in_bulk(self) -> None:
        for key in ("bulk/1", "bulk/2"):
            space.set(key, {"text": "Deploy on Friday."})
            client.conflicts.report("fleet", [key], "Friday is within the freeze")
        result = client.conflicts.resolve_all("fleet", {"kind": "dismiss"}, "the freeze is over", prefix="bulk/")
        # If the response is lost, the repeated request finds nothing left to resolve.
        self.assertIn(result, [{"resolved": count, "remaining": 0, "problems": []} for count in (2, 0)])
        closed = [item["keys"] for item in client.conflicts.list("fleet", state="closed")]
        self.assertEqual(sorted(keys for keys in closed if keys[0].startswith("bulk/")), [["bulk/1"], ["bulk/2"]])

    def test_the_provider_is_queried_before_an_effect_is_retried(self) -> None:
        calls = []
        space.tasks.add("vm/1", "a", effect={"visibilityDelayMs": 0})
        space.tasks.next("vm", lease_ms=100)  # This worker creates the machine, and dies.
        self.work("vm", calls.append, find=lambda task: task.found("a", receipt="vm-1"))
        self.assertEqual(space.tasks.get("vm/1", wait_ms=10_000)["receipt"], "vm-1")
        self.assertEqual(calls, [])

    def test_the_outcomes_of_an_attempt(self) -> None:
        for error, reason in ((RejectedError("refused"), "attempts_exhausted"), (Unknown("lost"), "unknown")):
            space.tasks.add(f"end/{reason}", reason, effect={}, attempts=1)
            with self.assertRaises(type(error)), space.tasks.next("end"):
                raise error
            self.assertEqual(space.tasks.get(f"end/{reason}")["escalation"]["reason"], reason)
            space.tasks.decide(f"end/{reason}", "drop", "a test")
            self.assertEqual(space.tasks.get(f"end/{reason}")["state"], "cancelled")
        space.tasks.add("end/refused", 1, effect={"idempotencyWindowMs": 86_400_000})
        with self.assertRaises(RejectedError), space.tasks.next("end"):
            raise RejectedError("the card is closed", non_retryable=True)
        view = space.tasks.get("end/refused")
        self.assertEqual((view["state"], "the card is closed" in view["summary"]), ("cancelled", True))

    def test_a_worker_declares_the_capabilities_of_its_provider(self) -> None:
        calls = []

        def remove(task):
            calls.append(task.input)
            if len(calls) == 1:
                raise OSError("the connection was lost")

        space.tasks.add("remove/1", "a", effect={})
        self.work("remove", remove, effect={"idempotencyWindowMs": 2**53 - 1})
        self.assertEqual(space.tasks.get("remove/1", wait_ms=10_000)["state"], "done")
        self.assertEqual(calls, ["a", "a"])


class Asynchronous(unittest.IsolatedAsyncioTestCase):
    async def test_entries_and_tasks(self) -> None:
        fleet = connect_async(agent="agent-async").space("fleet")
        await fleet.set("a/1", {"n": 1})
        self.assertEqual([entry["value"] async for entry in fleet.list("a/")], [{"n": 1}])

        async def add(task):
            await task.note("adding")
            return task.input + 1

        working = asyncio.create_task(fleet.tasks.work("add", add))
        await fleet.tasks.add("add/1", 1)
        self.assertEqual((await fleet.tasks.get("add/1", wait_ms=10_000))["result"], 2)
        working.cancel()
        with self.assertRaises(asyncio.CancelledError):
            await working

    async def test_a_cancelled_worker_releases_its_task(self) -> None:
        fleet = connect_async(agent="agent-async").space("fleet")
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
        self.assertEqual((await fleet.tasks.get("sleep/1"))["attempts"][0]["end"], "failed")

    async def test_a_worker_that_has_lost_its_task_is_cancelled(self) -> None:
        fleet = connect_async(agent="agent-async").space("fleet")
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
        fleet = connect_async(agent="agent-async").space("fleet")

        async def never(task):
            self.fail("a cancelled worker was given a task")

        working = asyncio.create_task(fleet.tasks.work("late", never))
        await asyncio.sleep(0.3)
        working.cancel()
        with self.assertRaises(asyncio.CancelledError):
            await working
        await fleet.tasks.add("late/1")
        self.assertEqual((await fleet.tasks.get("late/1"))["state"], "ready")


if __name__ == "__main__":
    unittest.main()
