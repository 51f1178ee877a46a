# The configuration of the node, and of the controller, which runs the agents as plain processes.
agents: {}
