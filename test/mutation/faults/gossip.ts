/** Faults in membership, broadcast and presence. */
import type { Fault } from '../fault.ts'

const presence = ['src/gossip/presence']

export const gossipFaults: readonly Fault[] = [
  {
    name: 'replicas: a list of spaces still counts for a space created after its link closed',
    file: 'src/node/machine/replica-sets.ts',
    find: 'return isOutdated ? undefined : false',
    replace: 'return false',
    tests: ['src/node/machine/replica-sets.test.ts'],
  },
  {
    name: 'sim gossip: a member does not refute its death',
    file: 'src/gossip/swim.ts',
    find: "const behind = state === 'alive' && isSame ? incarnation > this.#incarnation : incarnation >= this.#incarnation",
    replace: "const behind = state === 'alive' && isSame && incarnation > this.#incarnation",
    sim: { seeds: 300 },
  },
  {
    name: 'sim gossip: a refutation from a member that was declared dead is ignored',
    file: 'src/gossip/swim.ts',
    find: 'if (incarnation > member.incarnation || this.#hasRegainedHost(member))',
    replace: 'if (incarnation > member.incarnation && isActive(member))',
    sim: { seeds: 300 },
  },
  {
    name: 'presence: relayed updates about a dead node are accepted',
    file: 'src/gossip/presence.ts',
    find: '    if (node !== from && this.#config.members.hasDeparted(node)) return\n',
    replace: '',
    tests: presence,
  },
  {
    name: 'presence: an agent stays present after its node restarted',
    file: 'src/gossip/presence.ts',
    find: 'before !== undefined && before !== input.epoch',
    replace: "before === '' && before !== input.epoch",
    tests: presence,
  },
  {
    name: 'presence: every change is sent in a frame of its own',
    file: 'src/gossip/presence.ts',
    find: '    if (nowMs < state.sentMs + sendEveryMs) return\n',
    replace: '',
    tests: presence,
  },
  {
    name: 'presence: a withdrawal is forgotten at once, and a node that missed it brings the agent back',
    file: 'src/gossip/presence.ts',
    find: 'const untilMs = value.length === 0 ? (current as StoredUpdate).untilMs : nowMs + ttlMs',
    replace: 'const untilMs = value.length === 0 ? nowMs : nowMs + ttlMs',
    tests: presence,
  },
  {
    name: 'sim gossip: a node sends its own presence only once, so it is lost with its frame',
    file: 'src/gossip/presence.ts',
    find: 'const all = [...updates.values()]\n',
    replace: 'const all = [...updates.values()].filter(({ node }) => node !== this.#config.self)\n',
    sim: { seeds: 10, from: 90 },
  },
]
