"""
Runs a public program in Python on one host: `host.py DRIVER SOURCE`. Each line of the input is a turn (see host.ts).

A driver takes a turn, gives the program its stock backend or Skein's adapter, and runs it. Whatever is printed
meanwhile is what the user is told.
"""

import asyncio
import io
import json
import random
import re
import runpy
import sqlite3
import sys
import traceback
from contextlib import redirect_stdout
from functools import cache
from importlib.metadata import metadata
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import patch

from skein_client import connect

SOURCE = Path(sys.argv[2])
HOME = Path.home()
client = connect()
loop = asyncio.new_event_loop()
stock_backends = {}
"""Those that live in memory, and must outlast a turn."""


def langmem(turn):
    """The README's program, which stores a memory and then searches for it."""
    from langchain_core.embeddings import Embeddings
    from langgraph.store.memory import InMemoryStore
    from skein_client.langgraph import SkeinStore

    class ScriptedEmbeddings(Embeddings):
        """Takes the place of OpenAI's client, which would download a tokenizer."""

        def embed_query(self, text):
            numbers = random.Random(text)
            return [numbers.random() for _ in range(1536)]

        def embed_documents(self, texts):
            return [self.embed_query(text) for text in texts]

    def store(index):
        if turn.space:
            return SkeinStore(client.space(turn.space), index=index)
        return stock_backends.setdefault("store", InMemoryStore(index=index))

    blocks = re.findall(r"```python\n(.*?)```", metadata("langmem").json["description"], re.DOTALL)
    with (
        patch("langgraph.store.memory.InMemoryStore", store),
        patch("langchain.embeddings.init_embeddings", lambda *_, **__: ScriptedEmbeddings()),
    ):
        exec("\n".join(blocks), {})


def deepagents(turn):
    from deepagents import create_deep_agent
    from deepagents.backends import StoreBackend

    def fetch_log(size: int, first_line: str, last_line: str) -> str:
        """Returns a log of about `size` characters."""
        return "\n".join([first_line, *(f"{line:099}" for line in range(size // 100)), last_line])

    agent = create_deep_agent(
        model="anthropic:claude-sonnet-4-5",
        tools=[fetch_log],
        backend=StoreBackend(namespace=lambda _: ("files",)),
        **langgraph_backends(turn.space),
    )
    state = agent.invoke({"messages": [("user", turn.prompt)]}, {"configurable": {"thread_id": turn.conversation}})
    print(state["messages"][-1].text)


def openai_agents(turn):
    import agents
    from skein_client.openai import SkeinSession

    stock = agents.SQLiteSession

    def session(name):
        return SkeinSession(client.space(turn.space), name) if turn.space else stock(name, HOME / "sessions.db")

    with patch.object(agents, "SQLiteSession", session):
        runpy.run_path(str(SOURCE / "examples/memory/sqlite_session_example.py"), run_name="__main__")


def claude_agent(turn):
    """The first example of the quick start, whose query gets a store and the conversation's session."""
    import claude_agent_sdk
    from claude_agent_sdk import ClaudeAgentOptions, InMemorySessionStore, query
    from skein_client.claude import SkeinSessionStore

    stock = stock_backends.setdefault("sessions", InMemorySessionStore())
    store = SkeinSessionStore(client.space(turn.space)) if turn.space else stock
    session = {"session_id" if turn.isFirst else "resume": turn.conversation}

    def stored_query(*, prompt):
        return query(prompt=prompt, options=ClaudeAgentOptions(session_store=store, **session))

    with patch.object(claude_agent_sdk, "query", stored_query):
        example = runpy.run_path(str(SOURCE / "examples/quick_start.py"))
    loop.run_until_complete(example["basic_example"]())


def pydantic_ai(turn):
    """Posts a message to the chat application, and loads its page of messages."""
    sys.path.insert(0, str(SOURCE))
    from pydantic_ai import ModelMessagesTypeAdapter
    from pydantic_ai_examples.chat_app import Database, get_chat, post_chat
    from skein_client.pydantic_ai import SkeinHistory

    async def chat(database):
        response = await post_chat(turn.prompt, database)
        lines = [line async for line in response.body_iterator]
        print(lines[-1].decode(), (await get_chat(database)).body.decode())

    async def on_stock():
        async with Database.connect(HOME / "chat.db") as database:
            await chat(database)

    async def on_skein():
        history = SkeinHistory(client.space(turn.space), turn.conversation)

        async def add_messages(messages):
            await history.add(ModelMessagesTypeAdapter.validate_json(messages))

        await chat(SimpleNamespace(get_messages=history.messages, add_messages=add_messages))

    loop.run_until_complete(on_skein() if turn.space else on_stock())


@cache
def langgraph_backends(space):
    from langgraph.checkpoint.sqlite import SqliteSaver
    from langgraph.store.sqlite import SqliteStore
    from skein_client.langgraph import SkeinSaver, SkeinStore

    def database():
        return sqlite3.connect(":memory:", isolation_level=None, check_same_thread=False)

    if space:
        return {"checkpointer": SkeinSaver(client.space(space)), "store": SkeinStore(client.space(space))}
    return {"checkpointer": SqliteSaver(database()), "store": SqliteStore(database())}


def main():
    driver = globals()[sys.argv[1]]
    for line in sys.stdin:
        turn = SimpleNamespace(**{"space": None, **json.loads(line)})
        try:
            with redirect_stdout(io.StringIO()) as told:
                driver(turn)
            result = {"told": told.getvalue()}
        except Exception:
            result = {"error": traceback.format_exc()}
        print(json.dumps(result), flush=True)


main()
