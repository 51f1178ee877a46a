name: Bug report
description: Skein does something other than what its documentation says.
labels: [bug]
body:
  - type: markdown
    attributes:
      value: |
        Report a vulnerability on the **Security** tab instead. Before you paste any output, remove tokens and the names or values that are private.
  - type: textarea
    id: problem
    attributes:
      label: What happened, and what did you expect?
      description: Include the whole error, with its code.
    validations:
      required: true
  - type: textarea
    id: steps
    attributes:
      label: How can it be reproduced?
      description: The commands or a short program. For a failure of the simulator, give its command with the seed, and the commit.
  - type: input
    id: version
    attributes:
      label: Version
      description: The output of `skein --version`, and the version of the client if it differs.
    validations:
      required: true
  - type: textarea
    id: setup
    attributes:
      label: Set-up
      description: The operating system, the number of nodes, how they run (`skein up`, embedded, Compose or Kubernetes), and the client (TypeScript, Python, MCP or HTTP).
    validations:
      required: true
  - type: textarea
    id: status
    attributes:
      label: The status of each node
      description: The output of `skein status`, `skein health` and `skein peers` on every node, because each has its own view of the fleet. If replicas differ, add `skein verify`.
      render: text
  - type: textarea
    id: logs
    attributes:
      label: Logs
      description: What the nodes logged around that time.
      render: text
