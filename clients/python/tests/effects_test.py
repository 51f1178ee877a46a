"""Tools that take effect once, and framework versions. Run by src/service/http/python.test.ts against SKEIN_NODE and LOSSY_NODE."""

import asyncio
import os
import sys
import threading
import time
import unittest
from http import HTTPStatus
from pathlib import Path
from tempfile import TemporaryDirectory
from uuid import uuid4

from skein_client import RejectedError, SkeinError, Stop, connect
from skein_client.effects import effect, idempotency_key
from skein_client.versions import check_framework

space = connect(agent="ada").space(f"s-{uuid4().hex}")
lossy = connect(os.environ["LOSSY_NODE"], agent="ada").space(space.name)


class Effects(unittest.TestCase):
    def test_a_tool_runs_once_per_key_with_the_arguments_of_the_first_call(self) -> None:
        amounts = []

        @effect(lossy, key=lambda order: order, idempotency_window_ms=60_000)
        def refund(order: str, amount: int, context: object = None) -> dict:
            amounts.append((amount, len(idempotency_key()) > 9))
            return {"amount": amount}

        self.assertEqual([refund("1", 5, context=object()), refund("1", amount=6)], [{"amount": 5}] * 2)
        self.assertEqual((refund("2", 7), amounts), ({"amount": 7}, [(5, True), (7, True)]))
        self.assertEqual(refund.__name__, "refund")

    def test_a_tool_says_that_its_result_was_purged(self) -> None:
        @effect(space, key=lambda: "once")
        def charge() -> str:
            return "secret"

        charge()
        space.purge(keys=[".skein/task/charge/once"])
        self.assertEqual(charge(), "charge/once was done, but its result was purged. Do not try again.")

    def test_a_tool_receives_its_own_arguments_and_not_their_json(self) -> None:
        @effect(space, key=lambda: "once")
        def convert(status: HTTPStatus, rate: float, pair: tuple) -> str:
            return f"{status.name} {rate} {pair}"

        self.assertEqual(convert(HTTPStatus.OK, 4.0, (1, 2)), "OK 4.0 (1, 2)")

    def test_a_tool_and_its_key_may_have_annotations_that_are_undefined_at_run_time(self) -> None:
        def key(path: NotImported) -> str:
            return str(path)

        @effect(space, key=key)
        def upload(path: NotImported) -> str:
            return f"uploaded {path}"

        self.assertEqual(upload("a.txt"), "uploaded a.txt")

    def test_an_async_tool_that_two_agents_call_concurrently_runs_once(self) -> None:
        calls = []

        @effect(lossy, key=lambda to: to)
        async def mail(to: str) -> str:
            calls.append(to)
            await asyncio.sleep(0.1)
            return f"sent to {to}"

        async def both() -> list[str]:
            return await asyncio.gather(mail("ada"), mail("ada"))

        self.assertEqual((asyncio.run(both()), calls), (["sent to ada"] * 2, ["ada"]))

    def test_a_lost_call_is_looked_up_or_else_escalated(self) -> None:
        for name, find in (("found", lambda id: f"vm-{id}"), ("asked", None)):
            settings = {} if find is None else {"visibilityDelayMs": 0}
            space.tasks.begin(f"{name}/1", {"id": "1"}, effect=settings, lease_ms=100)  # and this worker dies

            def make(id: str) -> str:
                raise AssertionError("it must not act again")

            make.__name__ = name
            response = effect(space, key=lambda id: id, find=find, visibility_delay_ms=0)(make)("1")
            self.assertIn("vm-1" if find else "It was escalated to an operator", response)
        space.tasks.decide("asked/1", "done vm-9")
        self.assertEqual(effect(space, key=lambda id: id)(make)("1"), "vm-9")

    def test_a_rejection_reaches_the_agent(self) -> None:
        @effect(lossy, key=lambda: "card")
        def pay() -> None:
            raise RejectedError("the card is closed")

        with self.assertRaisesRegex(RejectedError, "the card is closed"):
            pay()

    def test_a_question_occupies_no_worker(self) -> None:
        def turn(task) -> str:
            return space.tasks.ask("question/1", "Refund it?", ["yes", "no"])

        stop = Stop()
        worker = threading.Thread(target=space.tasks.work, args=("turn", turn), kwargs={"stop": stop})
        worker.start()
        space.tasks.add("turn/1")
        while getattr(space.tasks.get("question/1"), "state", None) != "escalated":
            time.sleep(0.01)
        space.tasks.decide("question/1", "yes")
        self.assertEqual(space.tasks.get("turn/1", wait_ms=20_000).result, "yes")
        stop.set()
        worker.join()
        with self.assertRaisesRegex(SkeinError, "already exists with a different question"):
            space.tasks.ask("question/1", "Refund 90000?", ["yes", "no"])


class Versions(unittest.TestCase):
    def test_an_unsupported_framework_version_is_rejected(self) -> None:
        with TemporaryDirectory() as folder:
            sys.path.insert(0, folder)
            self.addCleanup(sys.path.remove, folder)
            with self.assertRaisesRegex(ImportError, "google-adk is not installed. Run: pip install"):
                check_framework("adk")
            for version, is_tested in (("2.16.9", False), ("2.17.1", True), ("2.18.0rc1", True), ("3.0", False)):
                about = Path(folder, f"google_adk-{version}.dist-info")
                about.mkdir()
                (about / "METADATA").write_text(f"Metadata-Version: 2.1\nName: google-adk\nVersion: {version}\n")
                if is_tested:
                    check_framework("adk")
                else:
                    with self.assertRaisesRegex(
                        ImportError, f"google-adk {version} is installed, and skein-client needs"
                    ):
                        check_framework("adk")
                (about / "METADATA").unlink()
                about.rmdir()


if __name__ == "__main__":
    unittest.main()
