"""The Python agent. It connects to the node in SKEIN_NODE."""

from skein_client import Row, Space, VersionMismatchError, connect


def take_card(board: Space, me: str):
    while card := board.first(prefix="card/", where={"status": "todo"}, order_by="priority"):
        try:
            return card.update({"status": "doing", "owner": me})
        except VersionMismatchError:
            pass  # Another agent has changed the card since the read: look again.


def wait_for_card(board: Space, me: str) -> Row:
    """The live query wakes every agent when a card is added, and one of them gets it."""
    for _event in board.watch(prefix="card/", where={"status": "todo"}, initial=True):
        if card := take_card(board, me):
            return card
    raise RuntimeError("the client has closed")


def work(board: Space, me: str) -> None:
    [message] = board.log("messages").newest(1)
    print(f'   {me} (Python) reads "{message}"', flush=True)

    card = wait_for_card(board, me)
    print(f"   {me} takes {card.key}{', without its turn' if card.without_turn else ''}", flush=True)
    board.budget("tokens").spend(100, wait_ms=5_000)
    # A real agent calls its model here.
    title = card.value["title"]
    board.text("plan").replace(f"{title}: open", f"{title}: done by {me}")
    card.update({"status": "done"})
    board.log("messages").append(f"{me}: {card.key} is ready for review")


with connect(agent="bob") as client:
    work(client.space("board"), "bob")
