"""The Python agent. It connects to the node in SKEIN_NODE."""

from skein_client import SkeinError, connect

me = "bob"
board = connect(agent=me).space("board")


def take_card():
    while card := board.first("card/", where={"status": "todo"}, order_by="priority"):
        try:
            return card.update({"status": "doing", "owner": me})
        except SkeinError as error:
            # Another agent has changed the card since the read: look again.
            if error.code != "version_mismatch":
                raise


def wait_for_card():
    """The live query wakes every agent when a card is added, and one of them gets it."""
    for _event in board.watch("card/", where={"status": "todo"}, initial=True):
        if card := take_card():
            return card


for message in board.log("messages").newest(1):
    print(f'   {me} (Python) reads "{message}"', flush=True)

card = wait_for_card()
print(f"   {me} takes {card['key']}{'' if card.confirmed else ', unconfirmed'}", flush=True)
board.budget("tokens").spend(100)
# A real agent calls its model here.
title = card["value"]["title"]
board.text("plan").replace(f"{title}: open", f"{title}: done by {me}")
card.update({"status": "done"})
board.log("messages").append(f"{me}: {card['key']} is ready for review")
