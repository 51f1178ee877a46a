"""The session against a scripted node, for the moments that a real one cannot be made to hit."""

import asyncio
import gc
import inspect
import json
import os
import signal
import sys
import time
import unittest
from http import HTTPStatus
from unittest.mock import patch

from websockets.asyncio.server import serve

from skein_client import (
    ClosedError,
    OutcomeUnknownError,
    UnauthenticatedError,
    UnavailableError,
    connect,
    connect_async,
)
from skein_client._sync import driver

WRITTEN = {"version": "a-1", "changed": True, "durable": True}


class Node:
    """Queues the requests that it receives. The test responds to them."""

    def __init__(self, name):
        self.name = name
        self.requests = asyncio.Queue()
        self.sessions = []
        self.tokens = []
        self.refusal = None

    async def start(self):
        self.server = await serve(self._serve, "127.0.0.1", 0, subprotocols=["skein.1"], process_request=self._admit)
        self.url = f"http://127.0.0.1:{self.server.sockets[0].getsockname()[1]}"
        return self

    def _admit(self, connection, request):
        self.tokens.append(request.headers.get("authorization"))
        return self.refusal and connection.respond(HTTPStatus.UNAUTHORIZED, json.dumps({"code": self.refusal}))

    async def _serve(self, connection):
        self.connection = connection
        await self.send({"hello": {"node": self.name, "at": 1000 * time.time(), "deadlines": True}})
        try:
            async for frame in connection:
                for message in json.loads(frame):
                    if message["do"] == "session":
                        self.sessions.append(message)
                    elif message["do"] != "confirm":
                        self.requests.put_nowait(message)
        except Exception:
            pass  # The client does not wait for the closing handshake.

    async def send(self, *messages):
        await self.connection.send(json.dumps(messages))

    async def take(self):
        return await self.requests.get()

    async def respond(self, request, ok=WRITTEN):
        if request["do"] == "ops":
            ok = {"others": {at: ok for at in range(len(request["rows"]))}, "durable": ok["durable"]}
        await self.send({"id": request["id"], "ok": ok})

    async def reject(self, request, code, **details):
        await self.send({"id": request["id"], "problem": {"code": code, "detail": code, "details": details}})

    async def emit(self, watch, *events):
        await self.send(*({"watch": watch["id"], "event": event} for event in events))

    def drop(self):
        self.connection.transport.abort()

    async def stop(self):
        self.server.close()
        await self.server.wait_closed()


def start(call):
    return asyncio.ensure_future(call)


def change(key, token):
    return {"kind": "change", "key": key, "token": token, "deleted": False}


class Protocol(unittest.IsolatedAsyncioTestCase):
    async def asyncSetUp(self):
        asyncio.get_running_loop().set_debug(False)
        # These nodes send no keepalives, so the clock by which a client measures silence must stand still.
        still = patch("skein_client._protocol.stream._TICK_MS", 3_600_000)
        still.start()
        self.addCleanup(still.stop)
        self.node, self.other = await Node("a").start(), await Node("b").start()
        self.addAsyncCleanup(self.node.stop)
        self.addAsyncCleanup(self.other.stop)
        self.client = connect_async([self.node.url, self.other.url], agent="ada")
        self.addAsyncCleanup(self.client.close, timeout_ms=0)
        self.space = self.client.space("s")

    async def test_the_writes_of_one_turn_share_a_request(self):
        writes = asyncio.gather(*(self.space.counter(f"n/{at}").incr() for at in range(100)))
        groups = [await self.node.take(), await self.node.take()]
        self.assertEqual([(group["once"], len(group["rows"])) for group in groups], [(1, 64), (65, 36)])
        for group in groups:
            await self.node.respond(group)
        await writes

    async def test_unanswered_requests_are_resent_in_order_under_their_numbers(self):
        calls = asyncio.gather(self.space.counter("a").incr(), self.space.delete("b"), self.space.has("c"))
        first = [await self.node.take() for _ in range(3)]
        await self.node.respond(first[1])
        await self.node.connection.close()
        again = [await self.node.take() for _ in range(2)]
        self.assertEqual([(request["do"], request.get("once")) for request in again], [("ops", 1), ("get", None)])
        [opened, reopened] = self.node.sessions
        self.assertEqual((reopened["session"], reopened["confirmed"]), (opened["session"], 0))
        for request in again:
            await self.node.respond(request)
        await calls

    async def test_a_call_that_no_node_recognizes_is_not_resent(self):
        decision = start(self.space.tasks.decide("t/1", "retry"))
        await self.node.take()
        self.node.drop()
        with self.assertRaises(OutcomeUnknownError):
            await decision

    async def test_a_write_is_given_up_for_another_node_which_waits_for_its_deadline(self):
        lost = start(self.space.counter("lost").incr())
        deadline_ms = (await self.node.take())["deadline"]
        await self.node.stop()
        with self.assertRaises(OutcomeUnknownError):
            await lost
        later = start(self.space.counter("later").incr())
        request = await self.other.take()
        self.assertEqual(request["rows"][0][0], "later")
        self.assertGreaterEqual(1000 * time.time(), deadline_ms)
        await self.other.respond(request)
        await later

    async def test_a_write_that_a_closing_node_has_not_started_goes_to_the_next(self):
        write = start(self.space.counter("n").incr())
        await self.node.take()
        self.node.refusal = "closed"
        await self.node.send({"bye": "closing", "drained": True})
        await self.other.respond(await self.other.take())
        await write

    async def test_a_resent_write_that_its_node_does_not_look_up_has_an_unknown_outcome(self):
        write = start(self.space.counter("n").incr())
        await self.node.take()
        self.node.drop()
        await self.node.reject(await self.node.take(), "not_held", space="s", holders=[{"node": "b"}])
        with self.assertRaises(OutcomeUnknownError):
            await write

    async def test_calls_follow_a_holder_in_order_and_watches_too(self):
        changes = self.space.watch()
        calls = asyncio.gather(self.space.counter("a").incr(), self.space.delete("b"))
        for _ in range(3):
            await self.node.reject(await self.node.take(), "not_held", space="s", holders=[{"node": "b"}])
        requests = [await self.other.take() for _ in range(3)]
        self.assertEqual([request["do"] for request in requests], ["watch", "ops", "delete"])
        for request in requests:
            await self.other.respond(request, {**WRITTEN, "token": "t0"})
        await calls
        await self.other.emit(requests[0], change("a", "t1"))
        self.assertEqual((await anext(changes)).key, "a")
        direct = start(self.space.has("a"))
        await self.other.respond(await self.other.take())
        self.assertEqual((await direct, self.node.requests.qsize()), (True, 0))

    async def test_a_group_that_is_not_durable_has_an_unknown_outcome_even_where_it_was_rejected(self):
        write = start(self.space.counter("n").incr())
        await self.node.respond(await self.node.take(), {"problem": {"code": "type_mismatch"}, "durable": False})
        with self.assertRaises(OutcomeUnknownError):
            await write

    async def test_a_cancelled_write_is_sent_neither_first_nor_again(self):
        unsent = start(self.space.counter("unsent").incr())
        await asyncio.sleep(0)
        unsent.cancel()
        sent = start(self.space.counter("sent").incr())
        self.assertEqual([row[0] for row in (await self.node.take())["rows"]], ["sent"])
        sent.cancel()
        await asyncio.wait([sent])
        self.node.drop()
        later = start(self.space.delete("later"))
        request = await self.node.take()
        self.assertEqual((request["once"], self.node.sessions[-1]["confirmed"]), (2, 1))
        await self.node.respond(request)
        await later

    async def test_what_a_cancelled_call_has_acquired_is_given_back(self):
        taking = start(self.space.tasks.next("mail", wait_ms=60_000))
        request = await self.node.take()
        taking.cancel()
        self.assertEqual((await self.node.take())["request"], request["id"])
        await self.node.respond(request, {"task": {"id": "mail/1", "attempt": "x"}})
        self.assertLessEqual(
            {"do": "finishTask", "attempt": "x", "laterMs": 0}.items(), (await self.node.take()).items()
        )

        holding = start(self.space.claim("lock").hold().__aenter__())
        request = await self.node.take()
        holding.cancel()
        await asyncio.wait([holding])
        await self.node.respond(request, {**WRITTEN, "result": {"holder": "ada", "fence": 7}})
        self.assertEqual((await self.node.take())["operation"], {"type": "claim", "op": "release", "fence": 7})

    async def test_a_cancelled_reserve_is_refunded(self):
        reserving = start(self.space.budget("tokens").reserve(5))
        request = await self.node.take()
        reserving.cancel()
        await asyncio.wait([reserving])
        await self.node.respond(request, {**WRITTEN, "result": {"id": "r"}})
        self.assertEqual((await self.node.take())["operation"], {"type": "budget", "op": "refund", "id": "r"})

    async def test_a_task_sends_heartbeats_and_its_cancelled_worker_ends_even_if_it_has_finished(self):
        async def do(task):
            await has_beaten.wait()

        has_beaten = asyncio.Event()
        working = start(self.space.tasks.work("mail", do))
        taken = {"id": "mail/1", "attempt": "x", "input": 1, "fence": 1, "previousAttempts": [], "idempotencyKey": "k"}
        await self.node.respond(await self.node.take(), {"task": {**taken, "leaseMs": 3}})
        self.assertEqual((await self.node.take())["do"], "heartbeatTask")
        has_beaten.set()
        self.assertEqual((await self.node.take())["do"], "finishTask")
        working.cancel()
        _cancel, failure = await self.node.take(), await self.node.take()
        await self.node.reject(failure, "stale_fence")
        with self.assertRaises(asyncio.CancelledError):
            await working

    async def test_an_attempt_has_one_write_in_flight_because_its_node_recognizes_only_the_latest(self):
        taking = start(self.space.tasks.next("mail"))
        taken = {"id": "mail/1", "attempt": "x", "input": 1, "fence": 1, "previousAttempts": [], "idempotencyKey": "k"}
        await self.node.respond(await self.node.take(), {"task": {**taken, "leaseMs": 1}})
        task = await taking
        writes = [task.write(lambda tx: tx.counter("n").incr()) for _ in range(2)]
        calls = asyncio.gather(*writes, task.finish())
        for operation in ("writeForTask", "writeForTask", "finishTask"):
            request = await self.node.take()
            read = start(self.space.has("n"))
            behind = await self.node.take()
            self.assertEqual((request["do"], behind["do"]), (operation, "get"))
            await self.node.respond(request)
            await self.node.respond(behind)
            await read
        await calls

    async def test_calls_that_wait_leave_room_for_those_that_would_end_their_wait(self):
        waits = asyncio.gather(*(self.space.tasks.get(f"t/{at}", wait_ms=60_000) for at in range(1_025)))
        write = start(self.space.counter("n").incr())
        requests = [await self.node.take() for _ in range(1_001)]
        self.assertEqual(requests[-1]["do"], "ops")
        await self.node.respond(requests.pop())
        await write
        await self.node.respond(requests[0])
        self.assertEqual((await self.node.take())["task"], "t/1000")
        await self.client.close(timeout_ms=0)
        with self.assertRaises(ClosedError):
            await waits

    async def test_a_thread_can_dial_after_the_main_thread_has_returned(self):
        program = f"""
            import threading
            from skein_client import connect
            def work():
                threading.main_thread().join()
                connect("{self.node.url}", token=lambda: "late")
            threading.Thread(target=work).start()"""
        process = await asyncio.create_subprocess_exec(sys.executable, "-c", inspect.cleandoc(program))
        request, exit = start(self.node.take()), start(process.wait())
        await asyncio.wait([request, exit], return_when=asyncio.FIRST_COMPLETED)
        self.assertEqual(self.node.tokens, ["Bearer late"])
        await self.node.respond(await request)
        await exit

    async def test_close_fails_what_is_still_pending(self):
        write, read = start(self.space.counter("n").incr()), start(self.space.has("n"))
        await self.node.take()
        await self.client.close(timeout_ms=0)
        errors = await asyncio.gather(write, read, return_exceptions=True)
        self.assertEqual([type(error) for error in errors], [OutcomeUnknownError, ClosedError])

    async def test_a_token_is_fetched_for_each_connection_and_a_refusal_is_final(self):
        tokens = iter(["first\n", "second"])
        async with connect_async(self.node.url, token=lambda: next(tokens), timeout_ms=0) as client:
            read = start(client.space("s").has("k"))
            await self.node.take()
            self.node.refusal = "unauthenticated"
            await self.node.connection.close(1008, "unauthenticated")
            with self.assertRaises(UnauthenticatedError):
                await read
        self.assertEqual(self.node.tokens, ["Bearer first", "Bearer second"])

    async def test_a_node_that_refuses_a_connection_because_it_is_closing_is_dialled_again(self):
        self.node.refusal = "closed"
        events = asyncio.Queue()
        async with connect_async(self.node.url, timeout_ms=0, on_event=events.put_nowait) as client:
            write = start(client.space("s").counter("n").incr())
            self.assertEqual((await events.get()).error.code, "peer_unreachable")
            self.node.refusal = None
            await self.node.respond(await self.node.take())
            await write

    async def test_the_token_of_the_environment_is_not_sent_to_another_node(self):
        with patch.dict(os.environ, SKEIN_TOKEN="secret"):
            client = connect_async(self.node.url)
        self.node.refusal = "evicted"
        with self.assertRaises(UnavailableError):
            await client
        self.assertEqual(self.node.tokens, [None])

    async def test_a_watch_resumes_after_its_last_event_and_ends_when_it_is_dropped(self):
        changes = self.space.watch()
        watch = await self.node.take()
        await self.node.respond(watch, {"token": "t1"})
        await self.node.emit(
            watch, change("a", "t2"), {"kind": "gap", "cause": "slow", "token": "t3"}, change("x", "t9")
        )
        unwatch, watch = await self.node.take(), await self.node.take()
        self.assertEqual((unwatch["do"], watch["since"]), ("unwatch", "t3"))
        await self.node.emit(watch, change("b", "t4"))
        self.assertEqual([(await anext(changes)).key for _ in range(2)], ["a", "b"])
        self.node.drop()
        watch = await self.node.take()
        self.assertEqual(watch["since"], "t4")
        del changes
        gc.collect()
        self.assertEqual((await self.node.take())["watch"], watch["id"])

    async def test_a_watch_pauses_for_a_slow_reader(self):
        with patch("skein_client._protocol.subscriptions._MAX_EVENTS", 2):
            changes = self.space.watch()
            await self.node.emit(await self.node.take(), *(change(key, key) for key in "abc"))
            self.assertEqual((await self.node.take())["do"], "unwatch")
            await anext(changes)
            self.assertEqual((await self.node.take())["since"], "b")

    async def test_a_live_query_that_starts_over_yields_only_the_differences(self):
        def rows(**digests):
            return [{"kind": "row", "key": key, "digest": digest, "token": "q0"} for key, digest in digests.items()]

        live = self.space.watch(initial=True)
        ready, reset = {"kind": "ready", "token": "q1"}, {"kind": "reset", "token": "q0"}
        await self.node.emit(await self.node.take(), *rows(a=1, b=1, c=1), ready, reset, *rows(a=1, b=2, d=1), ready)
        events = [await anext(live) for _ in range(7)]
        self.assertEqual(
            [(each.kind, each.key) for each in events[4:]], [("update", "b"), ("enter", "d"), ("leave", "c")]
        )


class Interruption(unittest.TestCase):
    def test_a_keyboard_interrupt_cancels_the_call_and_leaves_the_client_usable(self):
        def on_loop(call):
            return asyncio.run_coroutine_threadsafe(call, driver.loop())

        async def interrupt():
            request = await node.take()
            os.kill(os.getpid(), signal.SIGINT)
            cancel = await node.take()
            await node.respond(await node.take())
            return request["id"], cancel.get("request")

        self.addCleanup(signal.signal, signal.SIGINT, signal.signal(signal.SIGINT, signal.default_int_handler))
        node = on_loop(Node("a").start()).result()
        client = connect(node.url, timeout_ms=0)
        script = on_loop(interrupt())
        with self.assertRaises(KeyboardInterrupt):
            client.space("s").tasks.next("mail", wait_ms=60_000)
        self.assertTrue(client.space("s").counter("n").incr().changed)
        self.assertEqual(*script.result())
        client.close(timeout_ms=0)
        on_loop(node.stop()).result()


if __name__ == "__main__":
    unittest.main()
