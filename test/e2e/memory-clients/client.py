"""Drives the memory through the Python client: one JSON line per call, and one per response."""

import json
import sys

from skein_client import SkeinError, connect

memory = connect(agent="python").memory
ids = {}


def call(action, about, text, old=None):
    if action == "add":
        ids[text] = memory.add(text, about=about, replaces=ids.get(old)).id
    elif action == "remove":
        memory.remove(ids[text])
    else:
        return [match.value.get("text") for match in memory.search(text, limit=1_000)]
    return None


for line in sys.stdin:
    try:
        answer = {"answer": call(*json.loads(line))}
    except SkeinError as failure:
        answer = {"failure": str(failure)}
    print(json.dumps(answer), flush=True)
