# The same with containers: skein up --config docker.yaml
agents:
  adapters: { docker: {} }
  allow: [{ image: agent, command: [node, agent.mjs] }]
