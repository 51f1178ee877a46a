"""The Python agent. It connects to the node in SKEIN_NODE, and takes one task; `tasks.work` would keep taking them."""

from skein_client import Space, Transaction, connect


def work(board: Space, me: str) -> None:
    [message] = board.log("messages").newest(1)
    print(f'   {me} (Python) reads "{message}"')

    task = board.tasks.next("do", wait_ms=25_000)
    if task is None:
        return
    # If this agent dies before it has finished the task, another one gets it.
    with task:
        card = board.record(task.input).get()
        # Unlike a plain write, this fails if another agent has taken over the task.
        task.write(lambda tx: tx.record(card.key).set({"status": "doing", "owner": me}))
        print(f"   {me} takes {card.key}")
        board.budget("tokens").spend(100, wait_ms=5_000)
        # A real agent calls its model here.
        title = (card.value or {})["title"]

        def report(tx: Transaction) -> None:
            tx.text("plan").replace(f"{title}: open", f"{title}: done by {me}")
            tx.record(card.key).set({"status": "done"})
            tx.log("messages").append(f"{me}: {card.key} is ready for review")

        # These writes are atomic with the end of the task, so a second attempt never finds half of them.
        task.finish(write=report)


with connect(agent="bob") as client:
    work(client.space("board"), "bob")
