# The same with containers: skein-agents up --config docker.yaml
agents:
  repair: now # by default, a new controller only observes for a day
  adapters: { docker: {} }
  allow: [{ image: agent, command: [node, agent.mjs] }]
