# A worker in Python. Run `pip install ./clients/python`, and start a node first (`npm start`, or `skein up`).
from skein_client import connect

space = connect(agent="agent-py").space("fleet")

if not space.tasks.add("py-refund/9", {"order": 9}):
    raise SystemExit("an earlier run did it")
print("state:", space.tasks.get("py-refund/9").state)

with space.record("py-order-9").watch() as changes:
    # Inside the block, heartbeats renew the task. If this process dies, another worker takes over.
    with space.tasks.next("py-refund", wait_ms=20_000) as task:
        # Work here. The record is then written atomically with the task's end.
        key = f"py-order-{task.input['order']}"
        task.finish("re_51", write=lambda tx: tx.record(key).set({"status": "refunded"}))
        print("done:", task.id, "in attempt", task.fence)

    event = next(changes)
    print("changed:", event.key, "by", event.agent)

# prints:
# state: ready
# done: py-refund/9 in attempt 1
# changed: py-order-9 by agent-py
