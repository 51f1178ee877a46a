"""The memory through the Python client: a JSON line for each call, and one for each answer."""

import json
import sys

from skein_client import SkeinError, connect

memory = connect(agent="python").memory
ids = {}


def call(does, about, text, old=None):
    if does == "add":
        ids[text] = memory.add(text, about=about, replaces=ids.get(old))["id"]
    elif does == "remove":
        memory.remove(ids[text])
    else:
        return [one["value"].get("text") for one in memory.search(text, limit=1_000)]
    return None


for line in sys.stdin:
    try:
        answer = {"answer": call(*json.loads(line))}
    except (SkeinError, ConnectionError) as failure:
        answer = {"failure": str(failure)}
    print(json.dumps(answer), flush=True)
