/** How the figures were measured and what they do not show. The page and the docs have the same text. */
export const method: readonly string[] = [
  'Every node is a separate process and talks to the others over real sockets on loopback. Each system is used through its public interface by a small adapter, and all adapters implement the same interface.',
  'All processes read one clock (CLOCK_MONOTONIC). A value carries the time when it was due to be written. Lag is the time from then until another process can read it, so a delayed writer does not make its system look fast (no coordinated omission). If a write was replaced before it arrived, its lag ends when the replacement arrives. If a write never arrives, its lag is the whole time that the benchmark waited. Under load, timers start the writes up to a millisecond late, which affects all systems alike.',
  'Lags are counted in buckets of less than 0.8 % relative width. Percentiles are over all rounds together, and the range next to them is that of the single rounds.',
  'Each fleet writes for a while before it is measured, so that its code is compiled. Fleets are interleaved within each round, and the starting fleet rotates, so that a noisy machine affects them equally. Ratios are taken within one run.',
  'Links that are partitioned, delayed or limited go through a shaper, a separate process that is the same for every system. A partition either holds back all data, like a network that loses packets, or resets the connections. A lost packet has the effect that it has on TCP: the packet and everything after it arrive later, by 200 ms plus the one-way delay. The seed of the run determines which packets are lost and how late the others are.',
  'Processor time and peak memory come from the kernel, for each process with all its threads. Bytes are those of the TCP payload, counted at the sockets of the nodes. The bytes that a hub sends are those that its nodes receive.',
  'The text of (k) is generated from a seed: bursts of keys, backspaces, cursor jumps, and occasional pastes and deletions. The JSON document is synthetic.',
  'If a system does not finish within the time limit, the report says so and how far it came. If a scenario leaves a system out, the report gives the reason.',
]

export const caveats: readonly string[] = [
  'All processes share the cores of one machine. With many nodes, lag is mostly waiting for a processor, so processor time, bytes and memory are more informative there.',
  'With a hub, the state is in one place, and the nodes hold copies or ask for it. A write is one message to the hub and one to each other node, and no node can write to the others while the hub is down. In a mesh, a node sends to each member directly and depends on no server. The tables show the process of the hub separately.',
  'The meaning of “acknowledged” differs: see durability in the table of systems. A system in memory does not pay for a disk.',
  'Memory is that of a whole Node process. Some 45 MB of it are Node, the benchmark and its libraries. Where a node has a daemon (skein client), memory and processor time are the sum of both processes.',
]
