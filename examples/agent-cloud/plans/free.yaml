plan: free
runtime:
  command: [node, agent.mjs]
  image: agent # for hosts with Docker
checks: { takesTaskWithin: 1m } # not ready if a task waits longer than this
