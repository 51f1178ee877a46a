# A worker in Python that uses only the standard library. Start a node first (`npm start`, or `skein up`), then:
#   export SKEIN_NODE=http://127.0.0.1:7401 SKEIN_TOKEN=$(cat ~/.skein/operator.token)
import json
import os
from urllib.parse import urlencode
from urllib.request import ProxyHandler, Request, build_opener

node = os.environ["SKEIN_NODE"]
token = os.environ.get("SKEIN_TOKEN")
headers = {"authorization": "Bearer " + token} if token else {"skein-agent": "agent-py"}
# The node is on this host, so no proxy is used.
send = build_opener(ProxyHandler({})).open


def call(method, path, body=None):
    request = Request(node + path, method=method, headers=headers)
    if body is not None:
        request.data = json.dumps(body).encode()
        request.add_header("content-type", "application/json")
    with send(request, timeout=30) as response:
        return json.load(response)


tasks = "/v1/tasks/fleet"
call("POST", tasks, {"task": "py-refund/9", "input": {"order": 9}})
state = call("GET", tasks + "/py-refund%2F9")["state"]
print("state:", state)
if state == "done":
    raise SystemExit("an earlier run did it")

# Changes arrive as server-sent events.
watch = Request(node + "/v1/watch?" + urlencode({"space": "fleet", "key": "py-order-9"}), headers=headers)
with send(watch, timeout=30) as events:
    while True:
        # Waits up to 20 s. The task is reassigned after 10 minutes without a heartbeat (`/heartbeat`).
        task = call("POST", tasks + "/next", {"names": ["py-refund"], "waitMs": 20_000, "leaseMs": 600_000}).get("task")
        if task is None:
            continue
        # Work here.
        key = "py-order-" + str(task["input"]["order"])
        operation = {"key": key, "type": "record", "op": "set", "fields": {"status": "refunded"}}
        end = {"task": task["id"], "attempt": task["attempt"], "result": "re_51", "operations": [operation]}
        call("POST", tasks + "/finish", end)
        print("done:", task["id"], "in attempt", task["fence"])
        break

    for line in events:
        if line.startswith(b"data: "):
            event = json.loads(line[len(b"data: ") :])
            print("changed:", event["key"], "by", event["agent"])
            break

# prints:
# state: ready
# done: py-refund/9 in attempt 1
# changed: py-order-9 by agent-py
