"""
The asynchronous form of an adapter neither blocks its loop nor hands calls to a thread, with a space of either client.
Argument: the framework. Run by frameworks.ts, which wants counts as those of ours.py.
"""

import asyncio
import json
import sys
import threading
from functools import partial
from uuid import uuid4

import script
from loop_proxy import proxy_on_this_loop

from skein_client import connect, connect_async
from skein_client.effects import effect


def refund_in(space):
    @effect(space, key=lambda order: order)
    async def refund(order: str) -> str:
        """Refunds an order."""
        return f"refunded {order}"

    return refund


async def check_purge(purge, has_turn: bool = True) -> None:
    keys = (await purge(dry_run=True)).keys
    assert keys and (".skein/task/turn/1" in keys) == has_turn, keys
    result = await purge()
    assert result.keys == keys and result.done and not result.spared_tasks, result
    assert (await purge(dry_run=True)).matched == 0


async def langgraph(space, task) -> None:
    from langgraph.graph import START, MessagesState, StateGraph

    from skein_client.langgraph import SkeinSaver, SkeinStore, atake_turn

    saver, store = SkeinSaver(space, keep=2), SkeinStore(space)

    async def answer(state):
        await store.aput(("orders",), "9", {"text": await refund_in(space)("9")})
        return {"messages": [("ai", (await store.aget(("orders",), "9")).value["text"])]}

    graph = StateGraph(MessagesState).add_node(answer).add_edge(START, "answer").compile(saver, store=store)
    state = await atake_turn(space, task, graph, "chat", {"messages": [("user", "9")]})
    assert state["messages"][-1].content == "refunded 9"
    assert len(await store.asearch(("orders",))) == len(await store.alist_namespaces()) == 1
    thread = {"configurable": {"thread_id": "chat"}}
    assert await saver.aget_delta_channel_history(config=thread, channels=["messages"])
    await saver.aprune(["chat"])
    assert len([found async for found in saver.alist(thread)]) == 1
    await saver.adelete_thread("chat")
    await task.finish()
    await check_purge(partial(saver.apurge_thread, "chat"))


async def openai(space, task) -> None:
    from agents import Agent, function_tool

    from skein_client.openai import SkeinSession

    session, agent = SkeinSession(space, "chat"), Agent(name="shop", tools=[function_tool(refund_in(space))])
    assert await session.take_turn(task, agent, "9") == "Done: refunded 9"
    assert await session.pop_item() and len(await session.get_items()) == 3
    await session.clear_session()
    await task.finish()
    await check_purge(session.purge)


async def claude(space, _task) -> None:
    from skein_client.claude import SkeinSessionStore

    store, key = SkeinSessionStore(space), {"project_key": "shop", "session_id": "chat"}
    await store.append(key, [{"type": "user"}])
    assert await store.load(key) and await store.list_sessions("shop") and not await store.list_subkeys(key)
    await store.delete(key)
    await check_purge(partial(store.purge, key), has_turn=False)


async def adk(space, task) -> None:
    from google.adk.agents import LlmAgent
    from google.adk.runners import Runner

    from skein_client.adk import SkeinSessionService, take_turn

    service, user = SkeinSessionService(space), {"app_name": "shop", "user_id": "ada"}
    agent = LlmAgent(name="shop", model="gemini-2.5-flash", tools=[refund_in(space)])
    runner = Runner(app_name="shop", agent=agent, session_service=service)
    assert await take_turn(space, task, runner, "ada", "chat", "9") == "Done: refunded 9"
    assert (await service.list_sessions(**user)).sessions and not await service.get_user_state(**user)
    await service.delete_session(**user, session_id="chat")
    await task.finish()
    await check_purge(partial(service.purge_session, **user, session_id="chat"))


async def pydantic_ai(space, task) -> None:
    from pydantic_ai import Agent

    from skein_client.pydantic_ai import SkeinHistory

    history = SkeinHistory(space, "chat")
    assert await history.take_turn(task, Agent("openai:gpt-5", tools=[refund_in(space)]), "9") == "Done: refunded 9"
    assert len(await history.messages()) == 4
    await task.finish()
    await check_purge(history.purge)
    assert not await history.messages()


async def main(name: str) -> None:
    getattr(script, name)()
    async with proxy_on_this_loop() as address:
        for connector in (connect, connect_async):
            space = connector(address, agent="suite", timeout_ms=0).space(f"loop-{uuid4().hex}")
            tasks = connect_async(address, agent="suite").space(space.name).tasks
            async with await tasks.begin("turn/1") as task:
                await globals()[name](space, task)
    # Frameworks have threads of their own. This one starts with the first blocking call, from whichever thread.
    assert "skein" not in [thread.name for thread in threading.enumerate()]
    print(json.dumps({"passed": 2, "failed": 0, "leftOut": {}}))


asyncio.run(main(sys.argv[1].replace("-", "_")))
