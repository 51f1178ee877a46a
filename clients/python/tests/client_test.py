"""
What packages/client/space-contract.test.ts does not cover, against a real node. src/service/http/python.test.ts runs
this, with the node's address in SKEIN_NODE, and in LOSSY_NODE that of a proxy which loses the connection at every third
response to a write.
"""

import asyncio
import copy
import inspect
import os
import pickle
import signal
import subprocess
import sys
import threading
import time
import unittest
import warnings
from concurrent.futures import ThreadPoolExecutor
from datetime import datetime
from pathlib import Path
from tempfile import TemporaryDirectory
from types import SimpleNamespace
from typing import Literal
from unittest.mock import patch
from uuid import uuid4

from pydantic import BaseModel, Field, computed_field, field_validator

from skein_client import (
    REMOVE,
    ClaimHeldError,
    ClosedError,
    ConstraintViolationError,
    InvalidArgumentError,
    Later,
    ReplicationTimeoutError,
    SchemaViolationError,
    SchemaWarning,
    SkeinError,
    StaleFenceError,
    Stop,
    TooLargeError,
    TypeMismatchError,
    UnavailableError,
    VersionMismatchError,
    connect,
    connect_async,
    define_space,
)
from skein_client._discovery import prefer_own_socket
from skein_client._protocol.nodes import Node
from skein_client._remembered_reads import SOLE_READER, Read, RememberedReads

client = connect(agent="ada")
lossy = connect(os.environ["LOSSY_NODE"], agent="ada")


class WithSpace(unittest.TestCase):
    """`space` loses responses, and `direct` is the same space without that."""

    def setUp(self):
        self.name = uuid4().hex
        self.space, self.direct = lossy.space(self.name), client.space(self.name)


class Handles(WithSpace):
    def test_history_has_the_replaced_values(self):
        task = self.space.as_(agent="scout").record("t/replaced")
        for status in ("todo", "done"):
            task.set({"status": status})
        created, changed = task.history()
        self.assertIsNone(created.replaced)
        self.assertEqual([(old.value, old.agent) for old in changed.replaced], [("todo", "scout")])

    def test_reads_and_receipts_have_attributes(self):
        task = self.space.as_(agent="scout", reason="für Ada").record("t/1")
        receipt = task.set({"status": "todo"})
        self.assertEqual(
            (receipt.changed, receipt.without_turn, task.set({"status": "todo"}).changed), (True, None, False)
        )
        read = task.get(after=receipt.version)
        self.assertEqual((read.key, read.exists, read.by.agent, read.conflicts), ("t/1", True, "scout", None))
        self.assertEqual([(item.reason, item.changes[0].path) for item in task.history()], [("für Ada", ["status"])])
        self.assertEqual([sibling.value for sibling in task.siblings()], ["todo"])
        self.assertEqual([pickle.loads(pickle.dumps(read)), copy.deepcopy(read)], [read, read])
        self.assertRaises(AttributeError, getattr, read, "vlaue")
        with self.assertRaises(ReplicationTimeoutError):
            receipt.reached(peers=1, timeout_ms=0)
        self.assertIn(self.name, client.space_names())
        self.assertEqual(client.status().node, client.node)
        client.synced()
        self.assertEqual([lossy.delete_space(self.name), lossy.delete_space(self.name)], [True, False])

    def test_a_log_that_is_too_large_for_a_response_is_read_in_pages(self):
        for start in range(0, 10_500, 3_500):
            self.direct.log("long").append(*range(start, start + 3_500))
        self.assertEqual(self.direct.log("long").get().value, [*range(10_500)])
        self.assertEqual(self.direct.transact(lambda tx: len(tx.log("long").get().value)), 10_500)

    def test_bytes_and_objects_that_look_like_them_are_written_back_unchanged(self):
        fields = {"scan": b"\x00\xff", "pages": [b""], "alike": {"$base64": "AP8="}, "more": {"$$base64": b"\x01"}}
        self.space.record("original").set(fields)
        self.space.transact(lambda tx: tx.record("copy").set(tx.record("original").get().value))
        self.assertEqual([entry.value for entry in self.space.entries()], [fields, fields])
        read = self.space.record("copy").update(lambda value: {"scan": value["scan"] + b"\x02"})
        self.assertEqual([read.value["scan"], self.space.read("copy").value["scan"]], [b"\x00\xff\x02"] * 2)

    def test_a_large_float_is_read_as_a_float_and_can_be_written_back(self):
        numbers = [1.2345678901234568e18, -(2.0**53), 2**53 - 1]
        self.direct.register("k").set(numbers)
        self.assertEqual(repr(self.direct.register("k").get().value), repr(numbers))

    def test_a_value_that_cannot_be_stored_fails_without_a_node(self):
        space = connect("http://127.0.0.1:1", timeout_ms=0).space("s")
        cycle = []
        cycle.append(cycle)
        for value in (datetime.now(), {1: "a"}, float("nan"), 2**53, {"a"}, "\ud800"):
            self.assertRaises(InvalidArgumentError, space.register("k").set, value)
        for value in ("x" * 300_000, ["ü" * 1_000] * 140, cycle):
            self.assertRaises(TooLargeError, space.record("k").set, {"a": value})
            self.assertRaises(TooLargeError, space.transact, lambda tx: tx.log("k").append(value))
        self.assertRaises(TooLargeError, space.log("k").append, *["x" * 200_000] * 11)
        self.assertRaises(TooLargeError, space.log("k").append, *[0] * 130_000)
        self.assertRaisesRegex(TooLargeError, "append each to a log", space.memory.add, "x" * 300_000, about="bob")
        with self.assertRaisesRegex(InvalidArgumentError, r"^fields\.due\.0: a value of type datetime"):
            space.record("k").set({"due": [datetime.now()]})
        self.assertRaises(TypeError, space.as_, basedOn="")
        self.assertRaises(InvalidArgumentError, space.as_, based_on=None)
        # The limit applies to each field of a record.
        self.direct.record("k").set({"a": "x" * 200_000, "b": "x" * 200_000})

    def test_a_transaction_is_atomic_and_has_no_writes_beside_it(self):
        space, item = self.space, {"n": 1}

        def work(tx):
            tx.log("log").append(item)
            item["n"] = 2
            tx.claim("lock").acquire(60_000)
            return tx.receipt

        receipt = space.transact(work, reason="both")
        self.assertEqual((receipt.result[1]["fence"], [entry.key for entry in receipt.entries]), (1, ["log", "lock"]))
        with self.assertRaises(StaleFenceError):
            space.transact(lambda tx: (tx.delete("log"), tx.claim("lock").check(7)))
        with self.assertRaisesRegex(InvalidArgumentError, "through its argument"):
            space.transact(lambda tx: space.delete("log"))

        async def awaiting(tx):
            tx.delete("log")

        self.assertRaisesRegex(InvalidArgumentError, "coroutine", space.transact, awaiting)
        with self.assertRaisesRegex(InvalidArgumentError, "generator"):
            space.transact(lambda tx: (tx.delete(key) for key in ["log"]))
        self.assertEqual(space.log("log").get().value, [{"n": 1}])
        self.assertIs(space.transact(lambda tx: tx.receipt).changed, False)

    def test_several_agents_are_undone_as_one(self):
        for agent in ["sdr-7", "sdr-8"]:
            self.space.as_(agent=agent).register("r").set(agent)
        report = self.space.undo(by=("sdr-7", "sdr-8"), since=0)
        self.assertEqual((report.agents, self.space.register("r").get().value), (["sdr-7", "sdr-8"], None))

    def test_an_undo_keeps_the_writes_after_its_end(self):
        worker = self.space.as_(agent="sdr-9")
        worker.register("bad").set(1)
        until = self.space.undo(by="sdr-9", since=0).until
        time.sleep(0.01)
        worker.register("fixed").set(1)
        report = self.space.undo(by="sdr-9", since=0, until=until)
        self.assertEqual((report.after_end.changes, self.space.register("fixed").get().value), (1, 1))

    def test_a_stale_write_is_rejected_with_the_current_value(self):
        space = self.space
        stale = space.record("a").get()
        version = space.as_(based_on="").record("a").set({"status": "todo"}).version
        space.as_(based_on=version).record("a").set({"status": "done"})
        for write in (
            lambda: stale.update({"status": "late"}),
            lambda: space.as_(based_on=version).delete("a"),
            lambda: space.as_(based_on={"a": version}).record("b").update(lambda _: {"status": "late"}),
            lambda: space.transact(lambda tx: tx.flag("b").enable(), based_on={"a": version}),
        ):
            with self.assertRaises(VersionMismatchError) as rejected:
                write()
            error = pickle.loads(pickle.dumps(rejected.exception))
            self.assertEqual((error.code, error.details["value"]), ("version_mismatch", {"status": "done"}))
        self.assertFalse(space.has("b"))

    def test_update_follows_its_writes_and_retries_its_function(self):
        self.space.record("card/1").set({"status": "todo", "attempts": 5})
        card = self.space.first(prefix="card/", where={"status": "todo"}, select=["status"])
        self.assertIs(card.update({"status": "doing"}).update({"status": REMOVE}).without_turn, False)
        seen = []

        def overtaken(value):
            seen.append(value["attempts"])
            self.direct.record("card/1").set({"attempts": 6})
            return {"attempts": value["attempts"] + 1}

        self.assertEqual((card.update(overtaken).value, seen), ({"attempts": 7}, [5, 6]))
        self.assertRaisesRegex(InvalidArgumentError, "changed its argument", card.update, lambda value: value.clear())
        self.assertRaisesRegex(InvalidArgumentError, "needs a read", self.space.record("card/1").update, {})

    def test_update_gives_up_after_both_its_time_and_its_runs(self):
        def overtaken(_):
            runs.append(self.direct.as_(local=True).record("k").set({"owner": uuid4().hex}))
            return {"owner": "ada"}

        clock = SimpleNamespace(monotonic=lambda: run_s * len(runs))
        for run_s, message in ((2.5, "of 14 runs"), (60, "of 5 runs")):
            runs = []
            with patch("skein_client._sync.transactions.time", clock), patch("skein_client._run.time", clock):
                self.assertRaisesRegex(VersionMismatchError, message, self.direct.record("k").update, overtaken)

    def test_since_takes_a_float_but_no_naive_datetime(self):
        self.direct.as_(agent="rogue").record("k").set({"n": 1})
        self.assertRaisesRegex(InvalidArgumentError, "time zone", self.direct.undo, by="rogue", since=datetime.now())
        self.assertEqual(self.direct.undo(by="rogue", since=1000 * (time.time() - 60)).counts.restored, 1)

    def test_one_name_and_a_list_of_names_stand_for_each_other(self):
        self.direct.tasks.add("fetch/1")
        self.assertEqual(self.direct.tasks.next(["parse", "fetch"]).id, "fetch/1")
        self.assertRaises(Later, self.direct.tasks.ask, "ship/1", "Ship it?", "yes")
        self.assertEqual(self.direct.tasks.get("ship/1").escalation.options, ["yes"])
        client.synced(spaces=self.name)

    def test_a_query_warns_that_it_cannot_find_a_name_with_a_dot(self):
        self.direct.record("k").set({"owner.name": "bob"})
        self.assertWarnsRegex(UserWarning, "a dot in its name", self.direct.count, where={"owner.name": "bob"})

    def test_a_mistake_deletes_no_entry(self):
        self.assertRaises(InvalidArgumentError, self.direct.text("k").delete, None, None)
        self.assertRaises(TypeError, self.direct.set("k").delete, "element")

    @patch("skein_client._discovery._is_serving", lambda _: True)
    def test_an_address_without_a_scheme_finds_the_socket_of_an_own_node(self):
        with TemporaryDirectory() as home, patch.dict(os.environ, HOME=home):
            starting = Node("127.0.0.1:7501", None)
            Path(home, ".skein-nodes").mkdir()
            Path(home, ".skein-nodes", "127.0.0.1-7501").write_text(home)
            Path(home, "owner.json").write_text('{"http": "http://127.0.0.1:7501"}')
            for address in ("http://127.0.0.1:7501", "127.0.0.1:7501", "localhost:7501"):
                self.assertEqual(prefer_own_socket(address), f"unix:{home}/node.sock")
            for address in ("localhost:7502", "example.org:7501", "unix:/node.sock"):
                self.assertEqual(prefer_own_socket(address), address)
            self.assertEqual(asyncio.run(starting.resolve())[0].socket_path, f"{home}/node.sock")

    @patch("skein_client._protocol.nodes.prefer_own_socket", lambda address: address.replace("own:1", "unix:/own"))
    def test_a_named_node_gets_the_token_of_the_environment_instead_of_being_reached_through_its_socket(self):
        with patch.dict(os.environ, SKEIN_TOKEN="secret", SKEIN_NODE="a:1, b:1"):
            resolved = [asyncio.run(Node(address, None).resolve()) for address in ("own:1", "b:1", "c:1")]
        self.assertEqual([target.socket_path for target, _ in resolved], [None, None, None])
        self.assertEqual([token for _, token in resolved], ["secret", "secret", None])

    def test_a_socket_gets_the_token_of_the_environment(self):
        with patch.dict(os.environ, SKEIN_TOKEN="secret\n"):
            self.assertEqual(asyncio.run(Node("unix:/node.sock", None).resolve())[1], "secret")

    def test_an_empty_token_is_an_error(self):
        for empty in ("", " \n"):
            self.assertRaisesRegex(InvalidArgumentError, "token is empty", connect, token=empty)
            with patch.dict(os.environ, SKEIN_TOKEN=empty):
                for node in (None, os.environ["SKEIN_NODE"], "unix:/node.sock"):
                    self.assertRaisesRegex(InvalidArgumentError, "token is empty", connect, node)
        for source in (lambda: "", lambda: None):
            self.assertRaisesRegex(InvalidArgumentError, "token is empty", connect, token=source)

    def test_the_error_of_a_common_mistake_says_what_to_do(self):
        space = self.direct
        self.assertRaisesRegex(InvalidArgumentError, "isoformat", space.register("k").set, datetime.now())
        self.assertRaisesRegex(InvalidArgumentError, "send a list", space.register("k").set, {"a"})
        self.assertRaisesRegex(InvalidArgumentError, "await it", space.register("k").set, forgotten := asyncio.sleep(0))
        forgotten.close()
        self.assertRaisesRegex(AttributeError, "no attribute 'sett'", getattr, space.record("k"), "sett")
        for each in (client, space, space.record("k")):
            self.assertRaisesRegex(TypeError, "in each process", pickle.dumps, each)

    def test_a_lease_outside_a_with_statement_is_reported(self):
        lock = self.direct.claim("lock")
        self.assertRaisesRegex(InvalidArgumentError, "`with` statement", lock.hold, lambda: None)
        for forget in (lock.hold, lambda: self.direct.presence.keep("busy")):
            with self.assertWarnsRegex(RuntimeWarning, "did nothing") as warned:
                forget()
            self.assertEqual(warned.filename, __file__)
        with warnings.catch_warnings(record=True) as caught, lock.hold():
            warnings.simplefilter("always", RuntimeWarning)
        self.assertEqual([each for each in caught if "did nothing" in str(each.message)], [])

    def test_handles_print_what_they_refer_to(self):
        space = client.space("s")
        printed = [repr(each) for each in (client, space, space.counter("n"))]
        self.assertEqual(
            printed, ["<Skein client, connected>", "<Space 's'>", "<CounterHandle 'n' in 's'; get() reads it>"]
        )

    def test_a_timeout_may_be_infinite(self):
        self.assertTrue(connect(timeout_ms=float("inf")).space(self.name).counter("n").incr().changed)

    def test_indexes_and_the_warning_of_a_misspelt_field(self):
        jobs = self.direct
        self.assertEqual((jobs.query().rows, jobs.count(), jobs.indexes(), jobs.first()), ([], 0, [], None))
        self.assertTrue(jobs.create_index(fields=["at"]))
        for at in range(3):
            jobs.record(f"job/{at}").set({"status": "failed", "at": at})
        first = jobs.query(where={"at": {"gt": 0}}, order_by="at", order="desc", select=["at"], limit=1)
        self.assertEqual(([(row.key, row.value) for row in first.rows], first.index), ([("job/2", {"at": 2})], "(at)"))
        second = jobs.query(order_by=["at"], order="desc", cursor=first.cursor)
        self.assertEqual([row.key for row in second.rows], ["job/1", "job/0"])
        with self.assertWarnsRegex(UserWarning, "no examined record has the field stauts") as warned:
            self.assertEqual(jobs.query(where={"stauts": "failed"}).missing_fields, ["stauts"])
        self.assertEqual((warned.filename, jobs.drop_index(["at"]), jobs.indexes()), (__file__, True, []))

    @patch("skein_client._leases._RENEW_AFTER", 0.0001)
    def test_hold_renews_its_claim_and_fails_if_that_is_lost(self):
        lock = self.direct.claim("lock")
        with self.assertRaises(StaleFenceError), lock.hold(ttl_ms=600_000) as hold:
            until = lock.get().value.until
            while lock.get().value.until == until:
                time.sleep(0.05)
            lock.delete()
            while not hold.is_lost:
                time.sleep(0.01)

    def test_presence(self):
        presence = self.direct.presence
        with presence.keep({"doing": "t-42"}):
            self.assertEqual([(each.agent, each.value) for each in presence.list()], [("ada", {"doing": "t-42"})])
            events = presence.watch()
            self.assertEqual(next(events).present[0].agent, "ada")
        self.assertEqual((next(events).kind, presence.list()), ("leave", []))

    def test_conflicts_are_raised_watched_and_decided(self):
        conflicts, space = lossy.conflicts, self.space
        space.record("deploy").set({"day": "Friday"})
        space.record("freeze").set({"from": "Thursday"})
        events = client.conflicts.watch(self.name)
        id = conflicts.raise_(space=self.name, keys=["deploy", "freeze"], reason="they clash", severity="high").result
        [conflict] = conflicts.list(space=self.name, severity="high")
        self.assertEqual((conflict.id, conflict.keys, conflict.sides[0].name), (id, ["deploy", "freeze"], "ada"))
        self.assertEqual(next(events).id, id)
        conflicts.ack(id)
        conflicts.assign(id, to="bob")
        conflicts.snooze(id, for_ms=1_000)
        conflicts.propose(id, revision=conflict.revision, choice={"kind": "dismiss"})
        choice = {"kind": "write", "entries": {"deploy": {"day": "Monday"}, "freeze": None}}
        self.assertEqual(
            conflicts.resolve(id, revision=conflict.revision, choice=choice, reason="moved").result, "closed"
        )
        self.assertEqual([entry.value for entry in space.entries()], [{"day": "Monday"}])
        self.assertEqual((conflicts.get(id).decisions[0].agent, conflicts.stats(self.name)[0].closed), ("ada", 1))
        self.assertTrue(conflicts.history(id) and [*conflicts.audit(self.name)] and conflicts.verify_audit().is_intact)
        again = conflicts.raise_(self.name, ["deploy"], reason="again").result
        self.assertTrue(conflicts.withdraw(space=self.name, keys=["deploy"]).changed)
        self.assertEqual(conflicts.get(again).state, "closed")
        self.assertFalse(conflicts.withdraw(self.name, ["deploy"]).changed)
        conflicts.raise_(self.name, ["deploy"], reason="again")
        self.assertEqual(client.conflicts.resolve_all(self.name, choice={"kind": "keep-both"}).resolved, 1)
        self.assertEqual(conflicts.last_write_wins(self.name, add=[{"prefix": "cache/"}]), [{"prefix": "cache/"}])

    def test_memories(self):
        memory = self.space.memory
        first = memory.add("prefers e-mail", about="customers/bob", reason="said so on the phone")
        self.assertEqual((first.is_new, memory.add("prefers e-mail", about="customers/bob").is_new), (True, False))
        memory.add("prefers letters", about="customers/bob", replaces=first.id)
        memory.set("customers/bob", "profile", {"language": "en"})
        [best] = memory.search("how do we write letters?", about="customers", limit=1)
        self.assertEqual((best.value, best.by), ({"text": "prefers letters"}, "ada"))
        self.assertEqual([item.value for item in memory.list("customers", key="profile")], [{"language": "en"}])
        self.assertTrue(memory.remove(best.id, reason="he asked us to"))
        self.assertEqual(len(list(memory.list("customers"))), 1)
        facts = [{"about": f"orders/{at}", "text": "is paid"} for at in range(1_000)]
        self.assertEqual(sum(item.is_new for item in memory.add_all(facts)), 1_000)
        self.assertRaises(InvalidArgumentError, memory.add_all, ["a fact"])

    def test_a_memory_is_merged_with_the_changes_since_it_was_read(self):
        # The client computes the ids of these names as the node does.
        for about, key in (("eve", "profile"), ("a%2Fb/#/", "ü" * 41), ("x" * 81, "")):
            ada, bob = lossy.space(self.name).memory, lossy.space(self.name).memory
            self.assertEqual([*ada.list(about, key=key), *bob.list(about, key=key)], [])
            ada.set(about, key, {"city": "Lima"})
            id = bob.set(about, key, {"language": "en"}).id
            [read] = ada.list(about, key=key)
            bob.set(about, key, {"language": "it"})
            read.value["city"] = "Rome"
            ada.set(about, key, read.value)
            entry = self.space.read(id)
            self.assertEqual((entry.value["value"], entry.conflicts), ({"city": "Rome", "language": "it"}, None))
            ada.set(about, key, {**read.value, "language": "de"})
            self.assertEqual(len(self.space.read(id).conflicts), 1)

    def test_the_oldest_reads_are_forgotten_first(self):
        reads = RememberedReads(10_000)
        for at in range(100):
            for id in ("hot", f"cold {at}"):
                reads.remember(SOLE_READER, id, Read(id, b"x" * 1_000))
        found = [reads.find(SOLE_READER, id) is not None for id in ("hot", "cold 99", "cold 90")]
        self.assertEqual(found, [True, True, False])


class Owner(BaseModel):
    name: str = Field(pattern="^[a-z]+$")


class Order(BaseModel):
    status: Literal["open", "paid"]
    total: float = Field(ge=0)
    owner: Owner | None = None


class Definitions(WithSpace):
    def test_a_model_holds_for_every_writer(self):
        shop = lossy.space(self.name, define_space(schemas={"o-": Order, "n-": {"log": int}}))
        shop.record("o-1").set(Order(status="open", total=40, owner=Owner(name="ada")))
        shop.record("o-1").set({"status": "paid"})
        for fields in ({"status": "lost"}, {"total": -1}, {"totl": 1}, {"owner": {"name": "A"}}, {"total": REMOVE}):
            self.assertRaises(SchemaViolationError, self.direct.record("o-1").set, fields)
        self.assertRaises(SchemaViolationError, self.direct.log("n-1").append, "one")
        self.assertEqual(Order.model_validate(self.direct.record("o-1").get().value).status, "paid")

    def test_an_optional_field_that_is_none_is_stored_as_absent(self):
        class Note(BaseModel):
            text: str | None = Field(None, alias="body")

        class Card(BaseModel):
            due: int | None
            note: Note
            notes: list[Note]
            owner: Owner | None = None

        card, stored = Card(due=None, note=Note(), notes=[Note()]), {"due": None, "note": {}, "notes": [{}]}
        record = client.space(self.name, define_space(schema=Card)).record("k")
        for write in (record.set, record.replace, lambda new: self.assertEqual(record.get().update(new).value, stored)):
            record.set(Card(due=1, note=Note(body="a"), notes=[], owner=Owner(name="ada")))
            write(card)
            self.assertEqual(record.get().value, stored)

    def test_a_model_with_a_computed_field_matches_its_own_schema(self):
        class Line(BaseModel):
            net: int

            @computed_field
            def gross(self) -> int:
                return 2 * self.net

        record = client.space(self.name, define_space(schema=Line)).record("k")
        record.set(Line(net=1))
        self.assertEqual(record.get().value, {"net": 1})

    def test_a_validator_holds_for_this_program_with_a_warning(self):
        class Even(BaseModel):
            n: int
            note: str = Field(pattern=r"(?i)\bx")

            @field_validator("n")
            @classmethod
            def is_even(cls, n):
                assert n % 2 == 0, "must be even"
                return n

        with self.assertWarnsRegex(SchemaWarning, "pattern of note, its validators"):
            record = client.space(self.name, define_space(schema=Even)).record("k")
        record.set({"n": 2, "note": "X"})
        record.set({"n": 4})
        self.assertRaisesRegex(SchemaViolationError, "k: n: .*must be even", record.set, {"n": 3})

    def test_rules_state_ranges_groups_and_checks(self):
        where = {"status": {"ne": "cancelled"}}
        rules = [
            {"rule": "overlap", "by": ["room"], "start": "arrives", "end": "leaves", "where": where},
            {"rule": "bound", "by": ["guest"], "count": True, "max": 1, "where": where},
            {"rule": "check", "require": {"paid": {"lte": {"field": "price"}}}},
        ]
        hotel = client.space(self.name, define_space(rules=rules))
        stay = {"room": 1, "guest": "ada", "arrives": "2027-03-01", "leaves": "2027-03-04", "price": 90}
        hotel.record("a").create(stay)
        other = hotel.record("b")
        self.assertRaisesRegex(ConstraintViolationError, "must not overlap", other.create, {**stay, "guest": "bob"})
        self.assertRaisesRegex(ConstraintViolationError, "at most 1", other.create, {**stay, "room": 2})
        self.assertRaisesRegex(ConstraintViolationError, "paid of a", hotel.record("a").set, {"paid": 100})
        other.create({**stay, "status": "cancelled"})

    def test_a_definition_keeps_what_it_leaves_out(self):
        rules = [{"rule": "unique", "field": "mail"}]

        def declare(**parts):
            client.space(self.name, define_space(**parts)).counter("n").incr()
            stored = client.call("space", {"space": self.name})["rules"]
            return len(stored["rules"]), stored["approvers"]

        self.assertEqual(declare(rules=rules, approvers=["ada"]), (1, ["ada"]))
        self.assertEqual(declare(version=2, last_write_wins=["at"]), (1, ["ada"]))
        self.assertEqual(declare(version=3, indexes=[{"fields": ["mail"]}]), (1, ["ada"]))
        self.assertEqual(declare(version=3, rules=[]), (0, ["ada"]))
        self.assertEqual(declare(version=4, approvers=[]), (0, []))

    def test_a_rule_that_does_not_fit_its_model_is_refused_with_the_model(self):
        class Booking(BaseModel):
            gpu: str
            status: Literal["held", "cancelled"]

        unique = {"rule": "unique", "fields": ["gpu"], "where": {"status": "held"}}
        for rule, message in [
            ({**unique, "fields": ["gpu_id"]}, "not gpu_id"),
            ({**unique, "loser": {"status": "waitlisted"}}, "loser must be allowed by the schema"),
        ]:
            lab = connect_async().space(self.name, define_space(schemas={"res/": Booking}, rules=[rule]))
            self.assertRaisesRegex(InvalidArgumentError, message, asyncio.run, lab.counter("n").incr())
        self.direct.record("res/1").set({"untyped": True})

    def test_a_handle_does_not_write_without_its_rules_after_its_space_was_deleted(self):
        users = client.space(self.name, define_space(rules=[{"rule": "unique", "field": "mail"}]))
        users.record("a").set({"mail": "x"})
        lossy.call("deleteSpace", {"space": self.name})
        self.assertRaisesRegex(SkeinError, "was deleted", users.record("a").set, {"mail": "x"})
        users.record("a").set({"mail": "x"})
        self.assertRaises(ConstraintViolationError, users.record("b").set, {"mail": "x"})

    def test_rules_and_indexes_are_declared_before_the_first_write(self):
        rules = [{"rule": "unique", "field": "mail"}]
        definition = define_space(version=2, rules=rules, indexes=[{"fields": ["mail"]}])
        # Outside a loop, the declaration cannot start with the call.
        users = connect_async().space(self.name, definition)
        asyncio.run(users.record("a").set({"mail": "x"}))
        self.assertRaises(ConstraintViolationError, self.direct.record("b").set, {"mail": "x"})
        self.assertEqual([index.fields for index in self.direct.indexes()], [["mail"]])
        self.assertEqual(client.conflicts.preview(self.name, definition).impact[0].flagged, 0)
        with self.assertWarnsRegex(SchemaWarning, r"version 1 .* is not in force.* rules \(unique\)"):
            client.space(self.name, define_space(version=1, rules=[])).counter("older").incr()
        wrong = connect_async().space(self.name, define_space(version=3, rules=[{"rule": "uniq"}]))
        self.assertRaises(InvalidArgumentError, asyncio.run, wrong.counter("n").incr())


class Watches(WithSpace):
    def test_a_watch_fetches_the_value_of_a_document_and_ends_with_its_block(self):
        with self.direct.watch("w/", values=True) as changes:
            self.direct.doc("w/1").set(["title"], "Plan")
            self.assertEqual(next(changes).value, {"title": "Plan"})
        self.assertEqual([*changes], [])

    def test_a_watch_misses_nothing_while_its_connection_is_lost(self):
        self.direct.counter("other").incr()
        changes = self.space.watch("w/")
        keys = [f"w/{at}" for at in range(10)]
        for key in keys:
            self.space.counter(key).incr()
        self.assertEqual([next(changes).key for _ in keys], keys)

    def test_a_live_query_has_more_rows_than_credit_and_they_can_be_updated(self):
        self.direct.transact(lambda tx: [tx.record(f"job/{at}").set({"status": "failed"}) for at in range(700)])
        live = self.direct.watch(prefix="job/", where={"status": "failed"}, initial=True)
        *rows, ready = (next(live) for _ in range(701))
        rows[0].update({"status": "done"})
        left = next(live)
        self.assertEqual((ready.kind, left.kind, left.key), ("ready", "leave", rows[0].key))

    def test_another_thread_ends_a_watch(self):
        changes = self.direct.watch()
        with ThreadPoolExecutor() as threads:
            reading = threads.submit(list, changes)
            changes.close()
            self.assertEqual(reading.result(), [])


class Blocking(WithSpace):
    def test_threads_share_a_client_and_no_write_is_applied_twice(self):
        with ThreadPoolExecutor(16) as threads:
            list(threads.map(lambda _: self.space.counter("n").incr(), range(200)))
        self.assertEqual(self.direct.counter("n").get().value, 200)

    def test_it_works_while_a_loop_is_running(self):
        async def cell():
            return self.direct.record("k").update(lambda _: {"thread": threading.current_thread().name})

        self.assertEqual(asyncio.run(cell()).value, {"thread": "MainThread"})

    @unittest.skipUnless(hasattr(os, "fork"), "Windows has no fork")
    def test_a_forked_process_has_its_own_connection_and_name(self):
        space = connect().space(self.name)
        space.claim("lock").acquire(600_000)
        changes = space.counter("n").watch()
        with warnings.catch_warnings():
            warnings.simplefilter("ignore")  # Python warns of any fork with threads.
            child = os.fork()
        if child == 0:
            signal.alarm(60)
            try:
                space.counter("n").incr()
                self.assertRaises(ClaimHeldError, space.claim("lock").acquire, 1_000)
                self.assertRaises(ClosedError, next, changes)
                os._exit(0)
            finally:
                os._exit(1)
        self.assertEqual(os.waitpid(child, 0)[1], 0)
        space.counter("n").incr()
        self.assertEqual((next(changes).key, space.counter("n").get().value), ("n", 2))

    def test_a_program_exits_silently_without_close_and_can_write_as_it_does(self):
        program = f"""
            import asyncio, atexit, sys
            atexit.register(lambda: space.counter("n").incr())
            from skein_client import connect, connect_async
            space, other = connect().space("{self.name}"), connect_async().space("{self.name}")
            changes = space.watch()
            async def main():
                async def worker():
                    async with other.claim("lock").hold():
                        held.set()
                        await asyncio.Event().wait()
                held = asyncio.Event()
                main.worker = asyncio.create_task(worker())
                await held.wait()
            for _ in range(2):
                asyncio.run(main())
            assert "pydantic" not in sys.modules"""
        result = subprocess.run([sys.executable, "-c", inspect.cleandoc(program)], capture_output=True, text=True)
        self.assertEqual((result.returncode, result.stderr), (0, ""))
        self.assertEqual(
            (self.direct.counter("n").get().value, self.direct.claim("lock").get().value.holder), (1, None)
        )

    def test_a_callback_that_exits_does_not_stop_the_thread_of_all_clients(self):
        with self.assertLogs("skein_client"), connect(on_event=sys.exit) as exiting:
            self.assertFalse(exiting.space(self.name).has("k"))

    def test_a_coroutine_function_that_would_never_run_is_rejected_at_once(self):
        async def handle(_):
            pass

        stop = Stop()
        stop.set()
        self.assertRaises(InvalidArgumentError, self.direct.tasks.work, "mail", handle, stop=stop)
        self.assertRaises(InvalidArgumentError, self.direct.tasks.work, "mail", print, find=handle, stop=stop)
        self.assertRaises(InvalidArgumentError, connect_async, on_event=handle)

    def test_a_call_fails_if_no_node_is_reachable_or_the_client_is_closed(self):
        with self.assertRaisesRegex(UnavailableError, "127.0.0.1:1: .*127.0.0.1:2: "):
            connect("http://127.0.0.1:1, http://127.0.0.1:2", timeout_ms=1_000)
        with connect() as closed:
            changes = closed.space(self.name).watch()
        self.assertEqual((closed.state, [*changes]), ("closed", []))
        self.assertRaises(ClosedError, closed.space(self.name).counter("n").incr)


class Asynchronous(unittest.IsolatedAsyncioTestCase):
    async def asyncSetUp(self):
        asyncio.get_running_loop().set_debug(False)
        self.client = await connect_async(agent="ada")
        self.addAsyncCleanup(self.client.close)
        self.space = self.client.space(uuid4().hex)

    async def test_a_thousand_watches_need_no_thread(self):
        await self.space.counter("other").incr()
        threads = set(threading.enumerate())
        readers = [asyncio.ensure_future(anext(self.space.counter(f"n/{at}").watch())) for at in range(1_000)]
        await asyncio.gather(*(self.space.counter(f"n/{at}").incr() for at in range(1_000)))
        self.assertEqual([event.key for event in await asyncio.gather(*readers)], [f"n/{at}" for at in range(1_000)])
        self.assertEqual(set(threading.enumerate()) - threads, set())

    async def test_a_rejection_fails_only_its_own_write_of_a_group(self):
        writes = [self.space.counter("n").incr(), self.space.flag("n").enable(), self.space.counter("n").incr()]
        first, second, third = await asyncio.gather(*writes, return_exceptions=True)
        self.assertEqual((first.changed, type(second), third.changed), (True, TypeMismatchError, True))

    async def test_a_cancelled_wait_leaves_its_watch_open(self):
        async with self.space.watch() as changes:
            with self.assertRaises(asyncio.TimeoutError):
                await asyncio.wait_for(anext(changes), 0.01)
            await self.space.counter("n").incr()
            self.assertEqual((await anext(changes)).key, "n")

    async def test_a_lost_claim_cancels_its_block(self):
        lock = self.space.claim("lock")
        with self.assertRaisesRegex(StaleFenceError, "it was released"):
            async with lock.hold(ttl_ms=600_000):
                await lock.delete()
                await asyncio.Event().wait()
        await self.space.counter("n").incr()


if __name__ == "__main__":
    unittest.main()
