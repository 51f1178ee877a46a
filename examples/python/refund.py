# Effects in Python: an order is refunded once, even though the first worker dies.
# Run `pip install ./clients/python`, and start a node first (`npm start`, or `skein up`).
from skein_client import RejectedError, Task, Unknown, connect

tasks = connect(agent="agent-py").space("fleet").tasks

# A bank that deduplicates requests by idempotency key.
book = {}


def pay(key: str, order: int):
    return book.setdefault(key, {"id": f"re_{len(book) + 1}", "order": order})


def refund(task: Task):
    if task.is_doubtful:
        raise Unknown("an earlier attempt may have paid, and the key no longer protects against a duplicate")
    try:
        # After any other exception the payment may have happened, and the next attempt has the same key.
        return pay(task.idempotency_key, task.input["order"])
    except ValueError as rejection:
        raise RejectedError(str(rejection)) from rejection  # the bank certainly did nothing


day_ms = 86_400_000
if not tasks.add("py-pay/9", {"order": 9}, effect={"idempotencyWindowMs": day_ms}):
    raise SystemExit("an earlier run did it")

refund(tasks.next("py-pay", wait_ms=20_000, lease_ms=1_000))  # The bank has paid, but the worker dies before it reports that.
with tasks.next("py-pay", wait_ms=20_000) as task:
    paid = refund(task)
    task.finish(paid, receipt=paid["id"])
print("attempt", task.fence, "has the receipt", tasks.get("py-pay/9").receipt)
print("payments:", len(book))

# This provider has neither idempotency keys nor a lookup, so the outcome is unknown and an operator decides.
tasks.add("py-mail/9", "ada@example.com", effect={})
tasks.next("py-mail", wait_ms=20_000).fail(Unknown("the connection was lost"))
tasks.decide("py-mail/9", "done mail-7", reason="ada has it")
mail = tasks.get("py-mail/9")
print(mail.state, mail.receipt)

# prints:
# attempt 2 has the receipt re_1
# payments: 1
# done mail-7
