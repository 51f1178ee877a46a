/** Compares what the record says about an effect with the book of the provider. */
import type { TaskView } from '../../../../packages/world/index.ts'
import { kinds, type Case } from './cases.ts'

/** `once` and `never` agree with the book, and the others are open questions. `twice` is one that a person has accepted, too. */
export type Verdict = 'once' | 'never' | 'asks' | 'twice' | { readonly wrong: string }

export interface Circumstances {
  /** Two nodes could act without hearing of each other. */
  readonly isApart: boolean
  /** Somebody has answered its questions. */
  readonly isAnswered: boolean
}

export function judge(
  one: Case,
  task: TaskView | undefined,
  made: readonly string[],
  { isApart, isAnswered }: Circumstances,
): Verdict {
  const wrong = (what: string): Verdict => ({
    wrong: `${what}, and the provider has ${made.length === 0 ? 'nothing' : made.join(' and ')}`,
  })
  if (task === undefined) return wrong('there is no such task')
  const { state, says, receipt = '', attempts, question } = task
  if (state === 'dropped') return made.length === 0 ? 'never' : wrong('it was dropped')
  if (state === 'done') {
    if (!made.includes(receipt)) return wrong(`it is done with the receipt ${receipt}`)
    if (made.length === 1) return 'once'
    return isAnswered ? 'twice' : wrong(`it is done with the receipt ${receipt}, without a question`)
  }
  if (state !== 'asking') return wrong(`it is stuck: ${says}`)
  const named = new Set(attempts.flatMap((attempt) => attempt.receipt ?? []))
  const unclear = attempts.filter(({ end }) => end === 'unclear' || end === 'lost').length
  if (named.size + unclear < Math.max(made.length, 1)) return wrong(`its question does not name every attempt: ${says}`)
  if (!mayAsk(one, isApart)) return wrong(`it should not have to ask: ${says}`)
  if (question?.why !== 'twice') return 'asks'
  return isApart ? 'twice' : wrong('it happened twice, though its nodes could agree')
}

/** The table of promises in docs/guide/once.md. */
function mayAsk({ kind, step, fault }: Case, isApart: boolean): boolean {
  const { keyForMs, canFind } = kinds[kind]
  if (kind === 'brief') return true
  // A lost call may still act under its key, so the key stays. A provider that refused it repeats that for ever.
  if (keyForMs !== undefined) return step !== 'added' && fault === 'refuses'
  if (canFind === true) return isApart
  return isApart || step !== 'added' || ['hangs', 'fails', 'accepts'].includes(fault)
}
