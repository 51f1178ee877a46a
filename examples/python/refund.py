# Effects in Python: an order is refunded once, even though the first worker dies. Start a node first (`npm start`, or `skein up`), then:
#   export SKEIN_NODE=http://127.0.0.1:7401 SKEIN_TOKEN=$(cat ~/.skein/operator.token)
import json
import os
from urllib.request import ProxyHandler, Request, build_opener

node = os.environ["SKEIN_NODE"]
token = os.environ.get("SKEIN_TOKEN")
headers = {"authorization": "Bearer " + token} if token else {"skein-agent": "agent-py"}
headers["content-type"] = "application/json"
# The node is on this host, so no proxy is used.
send = build_opener(ProxyHandler({})).open


def post(path, body):
    with send(Request(node + "/v1/tasks/fleet" + path, json.dumps(body).encode(), headers), timeout=30) as response:
        return json.load(response)


def take(name, lease_ms=30_000):
    return post("/next", {"names": [name], "waitMs": 20_000, "leaseMs": lease_ms})["task"]


def finish(task, end):
    post("/finish", {"task": task["id"], "attempt": task["attempt"], **end})


# A bank that deduplicates requests by idempotency key.
book = {}


def pay(key, order):
    return book.setdefault(key, {"id": "re_" + str(len(book) + 1), "order": order})


# Returns the outcome of the attempt.
def refund(task):
    if task["isDoubtful"]:
        # An earlier attempt may have paid, and the key no longer protects against a duplicate. Escalate to an operator.
        return {"isUnknown": True}
    try:
        paid = pay(task["idempotencyKey"], task["input"]["order"])
    except ValueError as rejection:
        return {"error": str(rejection), "isRejected": True}  # the bank certainly did nothing
    except OSError as failure:
        return {"error": str(failure)}  # it may have happened: the next attempt has the same key
    return {"result": paid, "receipt": paid["id"]}


day_ms = 86_400_000
if not post("", {"task": "py-pay/9", "input": {"order": 9}, "effect": {"idempotencyWindowMs": day_ms}})["added"]:
    raise SystemExit("an earlier run did it")

refund(take("py-pay", lease_ms=1_000))  # The bank has paid, but the worker dies before it reports that.
task = take("py-pay")
end = refund(task)
finish(task, end)
print("attempt", task["fence"], "has the receipt", end["receipt"])
print("payments:", len(book))

# This provider has neither idempotency keys nor a lookup, so the outcome is unknown and an operator decides.
post("", {"task": "py-mail/9", "input": "ada@example.com", "effect": {}})
finish(take("py-mail"), {"isUnknown": True, "error": "the connection was lost"})
post("/decide", {"task": "py-mail/9", "choice": "done mail-7", "reason": "ada has it"})
with send(Request(node + "/v1/tasks/fleet/py-mail%2F9", headers=headers), timeout=30) as response:
    mail = json.load(response)
print(mail["state"], mail["receipt"])

# prints:
# attempt 2 has the receipt re_1
# payments: 1
# done mail-7
