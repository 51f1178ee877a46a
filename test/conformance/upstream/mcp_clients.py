"""Calls Skein's tools through a framework's MCP client, as a model would. Usage: FRAMEWORK TRANSPORT NODE_URL."""

import asyncio
import json
import re
import sys
import traceback
from pathlib import Path

framework, transport, node = sys.argv[1:]
TOOLS = "records,work,claims"
URL = f"{node}/mcp?tools={TOOLS}"
loop = asyncio.new_event_loop()


def documented(module):
    """Runs the example of the reference that imports this module, and returns its variables."""
    page = (Path(__file__).parents[3] / "docs" / "reference" / "mcp.md").read_text()
    blocks = re.findall(r"^```python\n(.*?)^```$", page, re.MULTILINE | re.DOTALL)
    variables = {}
    exec(next(block for block in blocks if f"from {module} " in block), variables)
    return variables


def crewai():
    from crewai import Agent
    from crewai.mcp import MCPServerHTTP

    if transport == "stdio":
        agent = documented("crewai")["agent"]
    else:
        agent = Agent(role="Reviewer", goal="Review", backstory="You work in a team.", mcps=[MCPServerHTTP(url=URL)])
    tools = {tool.original_tool_name: tool.to_structured_tool() for tool in agent.get_mcp_tools(agent.mcps)}

    def call(name, arguments):
        result = tools[name].invoke(arguments)
        return getattr(result, "message", result)

    return call


def llama_index():
    from llama_index.tools.mcp import BasicMCPClient, McpToolSpec

    if transport == "stdio":
        listed = documented("llama_index.tools.mcp")["tools"]
    else:
        listed = loop.run_until_complete(McpToolSpec(client=BasicMCPClient(URL)).to_tool_list_async())
    tools = {tool.metadata.name: tool for tool in listed}
    return lambda name, arguments: loop.run_until_complete(tools[name].acall(**arguments)).raw_output.content[0].text


def langchain():
    from langchain_mcp_adapters.client import MultiServerMCPClient

    server = {"command": "skein", "args": ["mcp", "--tools", TOOLS]} if transport == "stdio" else {"url": URL}
    client = MultiServerMCPClient({"skein": {"transport": transport, **server}})
    tools = {tool.name: tool for tool in loop.run_until_complete(client.get_tools())}
    return lambda name, arguments: loop.run_until_complete(tools[name].ainvoke(arguments))[0]["text"]


def new_agent():
    call = {"crewai": crewai, "llama-index-tools-mcp": llama_index, "langchain-mcp-adapters": langchain}[framework]()
    return lambda name, **arguments: json.loads(call(name, arguments))


def expect(result, /, **fields):
    assert all(result.get(name) == value for name, value in fields.items()), f"expected {fields}, but got {result}"
    return result


def claim(ada, bob):
    keys = ["src/pay.ts"]
    claimed = expect(ada("claim_keys", keys=keys), claimed=keys)
    expect(bob("claim_keys", keys=keys), error="claim_held")
    expect(ada("renew_claims", keys=keys, session=claimed["session"]), renewed=keys)
    expect(ada("release_claims", session=claimed["session"]), released=keys)
    expect(bob("claim_keys", keys=keys), claimed=keys)


def update(ada, bob):
    policy = expect(bob("set_record", key="policy", fields={"limit": 5}), created=True)
    expect(bob("set_record", key="order", fields={"count": 1}), created=True)
    read = {"basedOn": ada("get_record", key="order")["version"], "dependsOn": {"policy": policy["version"]}}
    expect(ada("set_record", key="order", fields={"count": 2}, **read), updated=True)
    expect(bob("set_record", key="order", fields={"count": 3}, **read), error="version_mismatch")
    expect(bob("get_record", key="order"), value={"count": 2})


def task(ada, bob):
    expect(bob("add_task", task="review/1", input="src/pay.ts"), added=True)
    taken = ada("next_task", names=["review"])["task"]
    expect(ada("finish_task", task=taken["id"], attempt=taken["attempt"], result="approved"), finished=True)
    expect(bob("list_tasks", task="review/1"), state="done", result="approved")


agents = new_agent(), new_agent()
counts = {"passed": 0, "failed": 0}
for scenario in claim, update, task:
    try:
        scenario(*agents)
        counts["passed"] += 1
    except Exception:
        traceback.print_exc()
        counts["failed"] += 1
print(f"\n{json.dumps(counts)}")
