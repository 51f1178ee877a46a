"""
Runs the suites that frameworks have for their own storage against ours. As a plugin of pytest it puts our classes in
the place of theirs. As a program it runs suites that are functions. Both end with a line of JSON for frameworks.ts.
"""

import asyncio
import inspect
import json
import os
import re
import subprocess
import sys
import time
import traceback
from collections import Counter
from contextlib import contextmanager, suppress
from itertools import chain
from pathlib import Path
from typing import TypedDict
from uuid import NAMESPACE_URL, uuid4, uuid5

from skein_client import InvalidArgumentError, SkeinError, _texts, connect, connect_async

client = connect(agent="suite")
counts: Counter[str] = Counter()


def new_space():
    return client.space(f"suite-{uuid4().hex}")


class SqliteStore:
    """Of LangGraph."""

    @staticmethod
    @contextmanager
    def from_conn_string(_address, index=None):
        from skein_client.langgraph import SkeinStore

        store = SkeinStore(new_space(), index=index)
        store.setup = lambda: None
        yield store


def SQLiteSession(session_id, address=None, **settings):
    """Of the OpenAI Agents SDK. Sessions at one address share a space."""
    from skein_client.openai import SkeinSession

    space = new_space() if address is None else client.space(f"suite-{uuid5(NAMESPACE_URL, str(address)).hex}")
    session = SkeinSession(space, session_id, **settings)
    session.close = lambda: None
    return session


def pytest_collection_modifyitems(config, items) -> None:
    settings = json.loads(os.environ["SKEIN_SUITE"])
    for module in {item.module for item in items}:
        for name in settings["replaces"]:
            setattr(module, name, globals()[name])
    for item in list(items):
        source = inspect.getsource(item.function)
        reason = next((why for why, pattern in settings["leavesOut"].items() if re.search(pattern, source)), None)
        if reason is not None:
            counts[reason] += 1
            items.remove(item)


def pytest_runtest_logreport(report) -> None:
    if report.when == "call" or report.outcome != "passed":
        counts[f"={report.outcome}"] += 1


def pytest_collectreport(report) -> None:
    if report.skipped:
        counts["=skipped"] += 1


def pytest_unconfigure() -> None:
    tell()


def tell() -> None:
    left_out = {reason: count for reason, count in counts.items() if not reason.startswith("=")}
    outcomes = {outcome: counts[f"={outcome}"] for outcome in ("passed", "failed", "skipped")}
    print("\n" + json.dumps({**outcomes, "leftOut": left_out}))


async def expect_incomplete(read) -> None:
    try:
        await read
        counts["=failed"] += 1
    except SkeinError as error:
        counts["=passed" if error.code == "checkpoint_incomplete" else "=failed"] += 1


async def langgraph() -> None:
    from langgraph.channels.delta import DeltaChannel
    from langgraph.checkpoint.base import empty_checkpoint
    from langgraph.checkpoint.conformance import checkpointer_test, validate
    from langgraph.graph import START, StateGraph
    from skein_client.langgraph import SkeinSaver, take_turn

    @checkpointer_test(name="SkeinSaver")
    async def saver():
        yield SkeinSaver(new_space())

    report = await validate(saver)
    for capability, result in report.results.items():
        counts.update({"=passed": result.tests_passed, "=failed": result.tests_failed})
        if not result.detected:
            counts[f"{capability} is optional"] += 1
        print("\n".join(result.failures))

    # Reading a checkpoint that lacks pieces fails.
    space = new_space()
    whole = SkeinSaver(space)
    place = {"configurable": {"thread_id": "t", "checkpoint_ns": ""}}
    for id, text in (("1", "short"), ("2", "x" * 9_000)):
        place = whole.put(place, {**empty_checkpoint(), "id": id, "channel_values": {"text": text}}, {}, {"text": id})
    for entry in list(space.entries("parts/")):
        space.delete(entry.key)
    _texts._recent.clear()  # as in the program of another host
    await expect_incomplete(whole.aget_tuple({"configurable": {"thread_id": "t"}}))

    # So does reading a delta channel whose ancestors another host has pruned.
    class Notes(TypedDict):
        notes: list

    builder = StateGraph(Notes).add_node("step", lambda _: {}).add_edge(START, "step")
    builder.channels["notes"] = DeltaChannel(lambda before, more: [*before, *chain(*more)], list)
    graph = builder.compile(checkpointer=SkeinSaver(space := new_space(), keep=2))
    for note in "abc":
        graph.invoke({"notes": [note]}, thread := {"configurable": {"thread_id": "t"}})
    if graph.get_state(thread).values != {"notes": [*"abc"]}:
        counts["=failed"] += 1
    space.delete(list(space.entries("checkpoints/"))[-1].key)
    await expect_incomplete(graph.aget_state(thread))
    await expect_incomplete(asyncio.to_thread(graph.get_state, thread))

    # A file becomes an input, a result, and a part of the state. It is stored once.
    class Mail(TypedDict):
        about: str
        file: bytes

    space, file = new_space(), os.urandom(2_000_000)
    builder = StateGraph(Mail).add_node("read", lambda _: {}).add_edge(START, "read")
    graph = builder.compile(checkpointer=SkeinSaver(space))
    graph.invoke({"about": "order 9", "file": file}, thread := {"configurable": {"thread_id": "t"}})
    _texts._recent.clear()
    size = sum(len(str(entry.value)) for entry in space.entries())
    if graph.get_state(thread).values["file"] != file or size > 3_500_000:
        counts["=failed"] += 1

    # The blocking methods take a space of the asyncio client, and read what the asynchronous ones have written.
    graph = builder.compile(checkpointer=SkeinSaver(connect_async(agent="suite").space(space.name)))
    await graph.ainvoke({"about": "order 10"}, thread)
    if graph.invoke({"file": b""}, thread) != {"about": "order 10", "file": b""}:
        counts["=failed"] += 1
    with suppress(InvalidArgumentError):
        take_turn(space, space.tasks.begin("turn/1"), graph, "t", {})
        counts["=failed"] += 1


async def openai() -> None:
    """A turn that waits for a person, or was given up, leaves the conversation as it was."""
    import script
    from agents import Agent, function_tool
    from skein_client import Later
    from skein_client.openai import SkeinSession

    script.openai()
    session = SkeinSession(space := new_space(), "chat")
    refund = function_tool(lambda order: order, name_override="refund", needs_approval=True)
    try:
        await session.take_turn(space.tasks.begin("turn/1"), Agent(name="shop", tools=[refund]), "9")
    except Later:
        counts["=failed" if await session.get_items() else "=passed"] += 1


async def claude() -> None:
    from claude_agent_sdk.testing import run_session_store_conformance
    from skein_client.claude import SkeinSessionStore

    await run_session_store_conformance(lambda: SkeinSessionStore(new_space()))
    counts.update({"=passed": 13, "list_session_summaries is optional": 1})

    space, key = new_space(), {"project_key": "p", "session_id": "s"}
    here, there = SkeinSessionStore(space), SkeinSessionStore(space)

    async def say(store, text: str, parent: str | None) -> None:
        await store.append(key, [{"type": "user", "uuid": text, "parentUuid": parent, "message": {"content": text}}])

    # A rewind is no conflict. Two turns that overlap are one, and the picked branch is resumed.
    for text, parent in (("hello", None), ("mistake", "hello"), ("rewound", "hello")):
        await here.load(key)
        await say(here, text, parent)
    # Nor is a read during a run.
    await asyncio.gather(say(here, "aside", "rewound"), here.load(key))
    await say(here, "further", "aside")
    await here.load(key)
    await say(here, "back", "rewound")
    assert not list(client.conflicts.list(space=space.name))
    await there.load(key)
    await say(here, "cancel", "back")
    await say(there, "news", "back")
    [conflict] = client.conflicts.list(space=space.name)
    [side] = [side.name for side in conflict.sides if side.values[0].value["id"] == "cancel"]
    client.conflicts.resolve(conflict.id, revision=conflict.revision, choice={"kind": "pick", "side": side})
    assert [entry["uuid"] for entry in await there.load(key)] == ["hello", "rewound", "back", "cancel"]


async def adk() -> None:
    """The tests of ADK are not in its package. These are its contracts in our own words."""
    from google.adk.errors.already_exists_error import AlreadyExistsError
    from google.adk.errors.session_not_found_error import SessionNotFoundError
    from google.adk.events.event import Event
    from google.adk.events.event_actions import EventActions
    from google.adk.sessions.base_session_service import GetSessionConfig
    from skein_client.adk import SkeinSessionService

    service = SkeinSessionService(new_space())
    app = {"app_name": "shop", "user_id": "ada"}

    async def read(id: str, **config):
        return await service.get_session(**app, session_id=id, config=GetSessionConfig(**config))

    async def append(session, author: str = "ada", **delta) -> None:
        await service.append_event(session, Event(author=author, actions=EventActions(state_delta=delta)))

    async def an_unknown_session_is_none() -> None:
        assert await read("none") is None

    async def a_session_is_read_as_it_was_created() -> None:
        session = await service.create_session(
            **app, session_id=" a\n", state={"n": 1.5, "app:x": [None], "user:y": 2**60}
        )
        assert (session.id, await read("a"), await read(" a ")) == ("a", session, session)

    async def an_id_is_used_once() -> None:
        try:
            await service.create_session(**app, session_id="a")
        except AlreadyExistsError:
            return
        raise AssertionError

    async def a_change_of_the_state_replaces_whole_values() -> None:
        session = await read("a")
        await append(session, **{"n": None, "user:y": {"z": 1}, "temp:t": 1, "call": print, "big": "x" * 100_000})
        await append(session, n=None, more={"a": None})
        again = await read("a")
        assert session.state["temp:t"] == 1 and "temp:t" not in again.state
        assert (again.state["n"], again.state["user:y"], again.state["more"]) == (None, {"z": 1}, {"a": None})
        assert isinstance(again.state["call"], str) and again.state["big"] == "x" * 100_000
        assert again.last_update_time == session.last_update_time and len(again.events) == 2

    async def state_is_shared_by_its_scope() -> None:
        other = await service.create_session(app_name="shop", user_id="bob", session_id="a")
        assert other.state == {"app:x": [None]}
        assert await service.get_user_state(**app) == {"y": {"z": 1}}

    async def the_last_events_are_read() -> None:
        session = await read("a")
        await append(session, "bob")
        assert [event.author for event in (await read("a", num_recent_events=2)).events] == ["ada", "bob"]
        assert (await read("a", num_recent_events=0)).events == []
        assert len((await read("a", after_timestamp=session.events[-1].timestamp)).events) == 1

    async def sessions_are_listed_by_their_last_change() -> None:
        await service.create_session(**app, session_id="b")
        await append(await read("a"))
        assert [one.id for one in (await service.list_sessions(**app)).sessions] == ["b", "a"]
        assert len((await service.list_sessions(app_name="shop")).sessions) == 3

    async def a_deleted_session_takes_no_events() -> None:
        session = await read("a")
        await service.delete_session(**app, session_id="a")
        assert await read("a") is None
        try:
            await append(session)
        except SessionNotFoundError:
            return
        raise AssertionError

    async def shared_state_keeps_only_its_present_pieces() -> None:
        shared = SkeinSessionService(space := new_space())
        session = await shared.create_session(**app)
        for letter in "abc":
            delta = {"user:notes": letter * 300_000}
            await shared.append_event(session, Event(author="ada", actions=EventActions(state_delta=delta)))
        _texts._recent.clear()
        assert await shared.get_user_state(**app) == {"notes": "c" * 300_000}
        pieces = [entry.value for entry in space.entries("log/shop/ada/@parts/") if isinstance(entry.value, str)]
        assert set("".join(pieces)) == {"c", '"'}

    contracts = (
        an_unknown_session_is_none,
        a_session_is_read_as_it_was_created,
        an_id_is_used_once,
        a_change_of_the_state_replaces_whole_values,
        state_is_shared_by_its_scope,
        the_last_events_are_read,
        sessions_are_listed_by_their_last_change,
        a_deleted_session_takes_no_events,
        shared_state_keeps_only_its_present_pieces,
    )
    for contract in contracts:
        try:
            await contract()
            counts["=passed"] += 1
        except Exception:
            counts["=failed"] += 1
            traceback.print_exc()


async def guide(extra: str) -> None:
    """Runs the program of a framework with a scripted model. It must print the comments that stand behind `print`."""
    page = (Path(__file__).parents[3] / "docs" / "reference" / "python-frameworks.md").read_text()
    common, *sections = page.split("\n## ")
    own = next(section for section in sections if f"from skein_client.{extra.replace('-', '_')} " in section)
    program = "\n".join(re.findall(r"^```python\n(.*?)^```$", common + own, re.MULTILINE | re.DOTALL))
    promised = re.findall(r"^ *print\(.*\) {2}# (.*)$", program, re.MULTILINE)
    # A reader tries one framework after the other, in the same space.
    space = client.space("shop")
    scripted = f"import script\nscript.{extra.replace('-', '_')}()\n{program}"
    running = subprocess.Popen([sys.executable, "-W", "ignore", "-c", scripted], stdout=subprocess.PIPE, text=True)
    while running.poll() is None:
        time.sleep(0.1)
        for task in list(space.tasks.list(state="escalated")):
            space.tasks.decide(task.id, "yes")
    printed = running.communicate()[0].splitlines()
    counts["=passed" if printed == promised and running.returncode == 0 else "=failed"] += 1
    print(printed)


if __name__ == "__main__":
    asyncio.run(globals()[sys.argv[1]](*sys.argv[2:]))
    tell()
