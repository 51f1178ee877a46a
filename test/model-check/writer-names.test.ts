/**
 * A model of a revocable lease on a writer name (docs/internals/decisions/fleet.md#writer-names), which tries every
 * order of steps. A job holds the name, and its lender may give the name to a second job. A second host is the witness.
 * Any step may be delayed for ever, so the first job may be killed, or be frozen and wake up at any point. Links end at
 * each side separately, and both hosts restart.
 *
 * No two different writes may reach the hosts under one sequence number, and a confirmed write must be on a host. A
 * budget right that was transferred to the name must not be spent by both jobs. The lender and the witness use the real
 * state machine of a lease.
 */
import { expect, test } from 'vitest'
import { nextLeaseState, type LeaseState } from '../../src/crdt/writer-names.ts'

const flaws = [
  'ungated',
  'witness-not-asked',
  'witness-changes-its-mind',
  'restarted-witness-agrees',
  'lender-reads-old-link',
  'confirms-on-new-link',
  'lender-keeps-after-lending',
  'spends-unconfirmed-rights',
  'hands-on-confirmed-rights',
] as const

type Flaw = (typeof flaws)[number] | 'none'
type Writer = 'first' | 'second'
type Verdict = 'kept' | 'revoked'

interface State {
  /** The first job: how many writes it has made, and how many of them the lender has confirmed. */
  written: number
  confirmed: number
  isKept: boolean
  /** Whether each side still considers the link of the grant to be up. */
  isLinkedAtJob: boolean
  isLinkedAtLender: boolean
  lease: LeaseState | 'lent-again' | 'forgotten'
  witness: LeaseState | 'forgotten'
  /** The verdicts that have been sent. Each may arrive at any later time, any number of times, or never. */
  readonly toJob: Verdict[]
  readonly toLender: Verdict[]
  /** The writer of each sequence number in the logs of the two hosts. */
  readonly lenderLog: Writer[]
  readonly witnessLog: Writer[]
  /** The sequence number that the second job writes next, once it has the name. */
  secondSeq: number | undefined
  hasForked: boolean
  /** Whether the lender has confirmed the budget right to the first job, which may see the transfer at any time. */
  isRightConfirmed: boolean
  /** Whether the first job has spent the right, without telling anyone. */
  hasSpent: boolean
}

const start: State = {
  written: 0,
  confirmed: 0,
  isKept: false,
  isLinkedAtJob: true,
  isLinkedAtLender: true,
  lease: 'revocable',
  witness: 'revocable',
  toJob: [],
  toLender: [],
  lenderLog: [],
  witnessLog: [],
  secondSeq: undefined,
  hasForked: false,
  isRightConfirmed: false,
  hasSpent: false,
}
const maxWrites = 2

type Step = (next: State) => void

/** Delivers the write with this index, which is its sequence number minus one. */
function deliver(next: State, log: Writer[], index: number, writer: Writer): void {
  if (index === log.length) log.push(writer)
  else if (index < log.length && log[index] !== writer) next.hasForked = true
}

function reply(verdicts: Verdict[], verdict: Verdict): void {
  if (!verdicts.includes(verdict)) verdicts.push(verdict)
}

function* jobSteps(state: State, flaw: Flaw): Generator<Step> {
  if (state.written < maxWrites) yield (next) => next.written++
  yield (next) => (next.isLinkedAtJob = false)
  if (state.toJob.includes('kept')) yield (next) => (next.isKept = true)
  if (state.isKept || state.isRightConfirmed || flaw === 'spends-unconfirmed-rights')
    yield (next) => (next.hasSpent = true)
  const isHeard = state.isLinkedAtLender || flaw === 'lender-reads-old-link'
  for (let index = 0; index < state.written; index++) {
    const isPublic = state.isKept || index < state.confirmed || flaw === 'ungated'
    if (isPublic || isHeard) yield (next) => deliver(next, next.lenderLog, index, 'first')
    if (isPublic) yield (next) => deliver(next, next.witnessLog, index, 'first')
  }
  // The lender reports only a sequence number, and not who wrote it.
  const mayConfirm = (state.isLinkedAtJob && state.isLinkedAtLender) || flaw === 'confirms-on-new-link'
  if (mayConfirm) yield (next) => (next.confirmed = Math.min(next.written, next.lenderLog.length))
}

function* lenderSteps({ lease, isLinkedAtLender, toLender }: State, flaw: Flaw): Generator<Step> {
  yield (next) => (next.isLinkedAtLender = false)
  yield (next) => Object.assign(next, { lease: 'forgotten', isLinkedAtLender: false })
  if (isLinkedAtLender) yield (next) => (next.isRightConfirmed = true)
  if (lease !== 'forgotten' && (lease !== 'lent-again' || flaw === 'lender-keeps-after-lending')) {
    yield (next) => {
      if (lease !== 'lent-again') next.lease = nextLeaseState(lease, 'reinstate')
      reply(next.toJob, 'kept')
    }
  }
  const isAgreed = toLender.includes('revoked') || flaw === 'witness-not-asked'
  if (lease === 'forgotten' || lease === 'lent-again') return
  if (!isLinkedAtLender && isAgreed) yield (next) => (next.lease = nextLeaseState(lease, 'revoke'))
  if (lease === 'revoked')
    yield (next) => Object.assign(next, { lease: 'lent-again', secondSeq: next.lenderLog.length })
}

function* witnessSteps({ witness, isLinkedAtLender }: State, flaw: Flaw): Generator<Step> {
  yield (next) => (next.witness = flaw === 'restarted-witness-agrees' ? 'revocable' : 'forgotten')
  if (witness === 'forgotten') return
  const decide = (next: State, event: 'keep' | 'revoke'): Verdict => {
    next.witness = nextLeaseState(flaw === 'witness-changes-its-mind' ? 'revocable' : witness, event)
    return next.witness === 'held' ? 'kept' : 'revoked'
  }
  yield (next) => reply(next.toJob, decide(next, 'keep'))
  if (!isLinkedAtLender) yield (next) => reply(next.toLender, decide(next, 'revoke'))
}

/** The second job's write, and the replication between the hosts. */
function* fleetSteps({ secondSeq, lenderLog, witnessLog }: State): Generator<Step> {
  if (secondSeq !== undefined) yield (next) => deliver(next, next.lenderLog, secondSeq, 'second')
  for (const [index, writer] of lenderLog.entries()) yield (next) => deliver(next, next.witnessLog, index, writer)
  for (const [index, writer] of witnessLog.entries()) yield (next) => deliver(next, next.lenderLog, index, writer)
}

function isBroken(
  { hasForked, confirmed, lenderLog, secondSeq, isRightConfirmed, hasSpent }: State,
  flaw: Flaw,
): boolean {
  // The second job moves a confirmed right to the pool, and may spend any other.
  const maySecondSpend = secondSeq !== undefined && (!isRightConfirmed || flaw === 'hands-on-confirmed-rights')
  return hasForked || (hasSpent && maySecondSpend) || lenderLog.slice(0, confirmed).includes('second')
}

/** Returns a state that breaks the promise, if there is one, and all states that were reached. */
function explore(flaw: Flaw): { readonly broken: State | undefined; readonly states: readonly State[] } {
  const states = new Map([[JSON.stringify(start), start]])
  for (const [text, state] of states) {
    if (isBroken(state, flaw)) return { broken: state, states: [] }
    const steps = [jobSteps, lenderSteps, witnessSteps, fleetSteps].flatMap((stepsOf) => [...stepsOf(state, flaw)])
    for (const step of steps) {
      const next = JSON.parse(text) as State
      step(next)
      const key = JSON.stringify(next)
      if (!states.has(key)) states.set(key, next)
    }
  }
  return { broken: undefined, states: [...states.values()] }
}

test('[R24] [R40] in every order of steps, a reused name has one history, which contains all confirmed writes', () => {
  const { broken, states } = explore('none')
  expect(broken).toBeUndefined()
  // The frozen job wrote under a dot that its successor has published.
  expect(states.some(({ lenderLog, written }) => lenderLog.slice(0, written).includes('second'))).toBe(true)
  // The job published its writes through the witness, without its lender.
  expect(states.some(({ lenderLog, witnessLog }) => witnessLog.length > lenderLog.length)).toBe(true)
})

test.each(flaws)('[R24] the model finds the flaw %s', (flaw) => expect(explore(flaw).broken).toBeDefined())
