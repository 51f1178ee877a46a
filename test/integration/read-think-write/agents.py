"""The agent of agent.ts in Python. The argument is a JSON list of assignments. Every second agent uses asyncio."""

import asyncio
import json
import os
import random
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

from skein_client import SkeinError, connect, connect_async

MAX_THINK_S = 0.15
RETRY_S = 0.1
OUTAGE_CODES = ("peer_unreachable", "outcome_unknown", "replica_behind", "catching_up")


class Agent:
    def __init__(self, assignment):
        self.assignment = assignment
        self.name = assignment["agent"]
        self.random = random.Random(assignment["seed"])
        self.writes = 0
        self.is_pending = False

    def record(self, **line):
        with open(self.assignment["historyFile"], "a") as file:
            file.write(json.dumps(line) + "\n")

    def end(self, outcome):
        if self.is_pending:
            self.record(outcome=outcome)
        self.is_pending = False

    def think(self, card):
        self.end("rejected")
        time.sleep(self.random.uniform(0, MAX_THINK_S))
        self.writes += 1
        mark = f"{self.name}/{self.writes}"
        fields = self.random.choice(
            [
                {"status": f"doing {mark}", "owner": mark},
                {"status": f"done {mark}"},
                {"notes": [*card["notes"][-2:], mark]},
                {"review": {"verdict": f"approved {mark}"}},
                {"title": f"renamed {mark}"},
            ]
        )
        read = {name: value for name, value in card.items() if name != "updatedAt"}
        self.record(agent=self.name, card=self.card, read=read, fields=fields)
        self.is_pending = True
        # An update gives a field exactly the returned value, so it must return all of a nested object.
        if "review" in fields:
            fields = {"review": {**card["review"], **fields["review"]}}
        return {**fields, "updatedAt": int(time.time() * 1000)}

    def await_turn(self):
        """Returns False once the agent must stop."""
        while not os.path.exists(self.assignment["stopFile"]):
            if not os.path.exists(self.assignment["pauseFile"]):
                return True
            time.sleep(RETRY_S)
        return False

    @contextmanager
    def turn(self):
        """Yields a card, and the style in which to update it."""
        self.card = self.random.choice(self.assignment["cards"])
        try:
            yield self.card, "blind" if self.assignment["isBlind"] else self.random.choice(["get", "row", "function"])
            self.end("acknowledged")
        except SkeinError as error:
            if error.code == "version_mismatch":
                return self.end("rejected")
            self.end("unknown")
            if error.code not in OUTAGE_CODES:
                self.record(error=f"{self.name}: {error.code} {error}")
            time.sleep(RETRY_S)

    def run(self):
        space = connect(self.assignment["nodes"], agent=self.name, timeout_ms=0).space(self.assignment["space"])
        while self.await_turn():
            with self.turn() as (key, style):
                if style == "blind":
                    space.record(key).set(self.think(space.read(key).value))
                elif style == "function":
                    space.record(key).update(self.think)
                else:
                    card = space.record(key).get() if style == "get" else space.first(key)
                    card.update(self.think(card.value))
                    self.end("acknowledged")
                    card.update(self.think(card.value))

    async def run_async(self):
        space = connect_async(self.assignment["nodes"], agent=self.name).space(self.assignment["space"])
        while self.await_turn():
            with self.turn() as (key, style):
                if style == "blind":
                    await space.record(key).set(self.think((await space.read(key)).value))
                elif style == "function":
                    await space.record(key).update(lambda card: asyncio.to_thread(self.think, card))
                else:
                    card = await (space.record(key).get() if style == "get" else space.first(key))
                    await card.update(self.think(card.value))
                    self.end("acknowledged")
                    await card.update(self.think(card.value))


def run(at, assignment):
    agent = Agent(assignment)
    return asyncio.run(agent.run_async()) if at % 2 else agent.run()


assignments = json.loads(sys.argv[1])
with ThreadPoolExecutor(len(assignments)) as threads:
    list(threads.map(run, range(len(assignments)), assignments))
