/** Short programs that agents run on one entry. Most begin with a conditional write, and then cover its traces. */
import type { Prng } from '../../../src/base/prng.ts'
import type { PlannedOperation } from '../../../src/node/hooks.ts'

/** For each type, writes that change the entry, except that a flag may already have the value. */
const writesByType = {
  record: (stamp) => [
    { op: 'set', fields: { owner: stamp } },
    { op: 'set', fields: { [stamp]: true } },
    { op: 'replace', fields: { title: stamp } },
  ],
  register: (stamp) => [{ op: 'set', value: stamp }],
  counter: () => [1, -1].map((by) => ({ op: 'incr', by })),
  set: (stamp) => [{ op: 'add', values: [stamp] }],
  flag: () => [{ op: 'enable' }, { op: 'disable' }],
  log: (stamp) => [{ op: 'append', values: [stamp] }],
  list: (stamp) => [{ op: 'insert', at: 0, values: [stamp] }],
  claim: () => [{ op: 'acquire', ttlMs: 20 }],
  budget: () => [{ op: 'grant', amount: 10 }],
  text: (stamp) => [{ op: 'insert', at: 0, text: stamp }],
  doc: (stamp) => [{ op: 'set', path: ['owner'], value: stamp }],
} satisfies Record<string, (stamp: string) => readonly Omit<PlannedOperation, 'key'>[]>

export type ProgramType = keyof typeof writesByType
export const programTypes = Object.keys(writesByType) as readonly ProgramType[]

/** One transaction. */
export interface Step {
  readonly operations: readonly PlannedOperation[]
  /** The agent first reads the entries that it writes, and passes their versions as `basedOn`. */
  readonly isBased: boolean
  readonly ttlMs?: number
}

export function generateProgram(random: Prng, type: ProgramType, key: string, agent: string): Step[] {
  // Agents that share their stamps write equal values.
  const name = type === 'record' || type === 'register' ? random.pick([agent, 'same']) : agent
  return Array.from({ length: 1 + random.below(4) }, (_, at): Step => {
    const isBased = random.chance(at === 0 ? 0.8 : 0.4)
    // A budget cannot be deleted.
    if (type !== 'budget' && random.chance(0.3)) return { operations: [{ key, op: 'delete' }], isBased }
    const write = generateWrite(random, type, key, `${name}-${at}`)
    if (type === 'claim') return { operations: [{ ...write, owner: `${agent}-${at}` }], isBased: false }
    // A caller is not told which entries of a transaction have changed.
    if (type !== 'flag' && random.chance(0.15))
      return { operations: [write, { key: `${key}/credit`, type: 'counter', op: 'incr', by: 1 }], isBased }
    const expires = (type === 'record' || type === 'register') && random.chance(0.2)
    return { operations: [write], isBased, ...(expires && { ttlMs: 100 }) }
  })
}

export function generateWrite(random: Prng, type: ProgramType, key: string, stamp: string): PlannedOperation {
  return { key, type, ...random.pick<{ readonly op: string }>(writesByType[type](stamp)) }
}

/** Returns the keys that a transaction writes on a condition. */
export function conditionalKeys(
  operations: readonly PlannedOperation[],
  basedOn: Readonly<Record<string, string>>,
): string[] {
  return operations
    .filter(({ key, op }) => key in basedOn || op === 'acquire' || op === 'grantOnce')
    .map(({ key }) => key)
}
