# The configuration of the node, and of the controller, which runs the agents as plain processes.
agents:
  allow: [{ command: [node, agent.mjs] }] # this host starts nothing else
  # sandbox: none # needed on hosts without user namespaces, such as a Mac
