/** A person who takes a minute between reading a conflict and deciding it, while agents go on writing its card. */
import { setTimeout as sleep } from 'node:timers/promises'
import { SkeinError } from '../../../src/base/errors.ts'
import type { Choice, Conflict, SkeinNode } from '../../../src/index.ts'

type Side = Conflict['sides'][number]

const deliberationMs = 60_000
/** The time to read what has changed since a rejected decision, and to confirm it. */
const confirmationMs = 3_000
const maxConfirmations = 40

function fieldOf({ path }: Side['values'][number]): string {
  return Array.isArray(path) ? path.join('.') : ''
}

/** Orders the sides by the share of their values that a read shows. One agent may be ahead in one field only. */
function byVisibility({ sides, current }: Conflict): Side[] {
  const card = (current[0]?.value ?? {}) as Readonly<Record<string, unknown>>
  const shareOf = ({ values }: Side): number =>
    values.filter((each) => card[fieldOf(each)] === each.value).length / values.length
  return sides.filter(({ canPick }) => canPick).sort((a, b) => shareOf(b) - shareOf(a))
}

export const choices = {
  'keep as is': () => ({ kind: 'keep-both' }),
  'pick the visible side': (conflict) => ({ kind: 'pick', side: byVisibility(conflict).at(0)?.name ?? '' }),
  'pick the hidden side': (conflict) => ({ kind: 'pick', side: byVisibility(conflict).at(-1)?.name ?? '' }),
  correction: ({ keys: [key = ''], sides, revision }) => {
    const disputed = sides.flatMap(({ values }) => values.map(fieldOf))
    const fields = Object.fromEntries(disputed.map((field) => [field, `correct ${field} at ${revision}`]))
    return { kind: 'write', operations: [{ key, type: 'record', op: 'set', fields }] }
  },
} satisfies Record<string, (conflict: Conflict) => Choice>

export type ChoiceName = keyof typeof choices

export interface Attempt {
  readonly outcome: 'decided' | 'gone' | 'given up'
  /** How often the decision was rejected as stale. */
  readonly confirmations: number
}

export async function decideSlowly(node: SkeinNode, read: Conflict, choice: ChoiceName): Promise<Attempt> {
  const { id, space } = read
  let conflict = read
  await sleep(deliberationMs)
  for (let confirmations = 0; confirmations <= maxConfirmations; confirmations++) {
    try {
      await node.conflicts.resolve(id, { space, revision: conflict.revision, choice: choices[choice](conflict) })
      return { outcome: 'decided', confirmations }
    } catch (error) {
      const isOutdated =
        error instanceof SkeinError && ['version_mismatch', 'not_found', 'conflict_closed'].includes(error.code)
      if (!isOutdated) throw error
    }
    const changed = node.conflicts.get(id, { space })
    if (changed?.state !== 'open') return { outcome: 'gone', confirmations }
    conflict = changed
    await sleep(confirmationMs)
  }
  return { outcome: 'given up', confirmations: maxConfirmations }
}
