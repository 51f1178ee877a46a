# The same with containers: skein-agents up --config docker.yaml
agents:
  adapters: { docker: {} }
  allow: [{ image: agent, command: [node, agent.mjs] }]
