/**
 * A model of `src/node/fleet/membership/origin-resumption.ts`, which tries every order of steps: directories are copied and restored at any time, messages are lost,
 * doubled and late, both hosts crash, and the peer restarts. No sequence of the origin may be written by two runs.
 */
import { expect, test } from 'vitest'

type Flaw = 'none' | 'reusable' | 'early' | 'unstored' | 'node-makes' | 'peer-remembers'

interface Message {
  readonly kind: 'ask' | 'ticket' | 'show' | 'yes' | 'no'
  readonly ticket: number
  readonly run: number
}

interface Run {
  readonly id: number
  /** `new`: under another origin. */
  mode: 'on' | 'asks' | 'stops' | 'new'
  seq: number
}

interface State {
  /** Of two hosts: the ticket and the last sequence on the disk. */
  readonly disks: ({ ticket: number; seq: number } | null)[]
  readonly runs: (Run | null)[]
  /** The tickets that the peer would accept, and a backup of them. */
  peer: number[]
  backup: number[]
  readonly net: Message[]
  /** By sequence: the runs that wrote it. */
  readonly writers: Record<number, number[]>
  nextRun: number
  nextTicket: number
  copies: number
}

const start: State = {
  disks: [{ ticket: 0, seq: 0 }, null],
  runs: [{ id: 1, mode: 'on', seq: 0 }, null],
  peer: [],
  backup: [],
  net: [],
  writers: {},
  nextRun: 2,
  nextTicket: 1,
  copies: 0,
}
const most = { runs: 3, seq: 1, tickets: 2, messages: 2, copies: 1 }

function* steps(text: string, flaw: Flaw): Generator<State> {
  const state = JSON.parse(text) as State
  const after = (change: (next: State) => void): State => {
    const next = JSON.parse(text) as State
    change(next)
    return next
  }
  const send = (next: State, message: Message): void => {
    if (next.net.length < most.messages) next.net.push(message)
  }
  for (const at of [0, 1]) {
    const [run, disk, other] = [state.runs[at], state.disks[at], state.disks[1 - at]]
    if (!run) {
      if (other && state.copies < most.copies)
        yield after((next) => {
          next.disks[at] = { ...other }
          next.copies++
        })
      if (disk && state.nextRun <= most.runs)
        yield after((next) => {
          const id = next.nextRun++
          next.runs[at] = { id, mode: disk.ticket > 0 ? 'asks' : 'new', seq: disk.seq }
          if (disk.ticket > 0) send(next, { kind: 'show', ticket: disk.ticket, run: id })
        })
      continue
    }
    const change = (by: (own: Run, next: State) => void): State => after((next) => by(next.runs[at] as Run, next))
    yield after((next) => (next.runs[at] = null))
    if (run.mode === 'asks') yield change((own) => (own.mode = 'new'))
    if ((run.mode === 'on' || (flaw === 'early' && run.mode === 'stops')) && run.seq < most.seq)
      yield change((own, next) => {
        const seq = ++own.seq
        next.writers[seq] = [...new Set([...(next.writers[seq] ?? []), run.id])]
      })
    if (run.mode !== 'on') continue
    if (disk && disk.seq < run.seq) yield after((next) => (next.disks[at] = { ...disk, seq: run.seq }))
    if (state.nextTicket <= most.tickets)
      yield change((own, next) => {
        own.mode = 'stops'
        if (disk && flaw !== 'unstored') next.disks[at] = { ...disk, seq: run.seq }
        send(next, { kind: 'ask', ticket: flaw === 'node-makes' ? next.nextTicket++ : 0, run: run.id })
      })
  }
  yield after((next) => (next.peer = flaw === 'peer-remembers' ? [...next.backup] : []))
  if (flaw === 'peer-remembers') yield after((next) => (next.backup = [...next.peer]))
  for (const [index, message] of state.net.entries()) {
    yield after((next) => next.net.splice(index, 1))
    for (const isDoubled of [false, true])
      yield after((next) => {
        if (!isDoubled) next.net.splice(index, 1)
        arrive(next, message, flaw, send)
      })
  }
}

function arrive(
  next: State,
  { kind, ticket, run: id }: Message,
  flaw: Flaw,
  send: (next: State, one: Message) => void,
): void {
  if (kind === 'ask') {
    if (flaw !== 'node-makes' && next.nextTicket > most.tickets) return
    const made = flaw === 'node-makes' ? ticket : next.nextTicket++
    next.peer = [made]
    return send(next, { kind: 'ticket', ticket: made, run: id })
  }
  if (kind === 'show') {
    const isKnown = next.peer.includes(ticket)
    if (flaw !== 'reusable') next.peer = []
    return send(next, { kind: isKnown ? 'yes' : 'no', ticket, run: id })
  }
  const at = next.runs.findIndex((run) => run?.id === id)
  const run = next.runs[at]
  if (!run) return
  if (kind === 'ticket' && run.mode === 'stops') {
    next.disks[at] = { seq: next.disks[at]?.seq ?? 0, ticket }
    next.runs[at] = null
  }
  if (run.mode === 'asks' && kind !== 'ticket') run.mode = kind === 'yes' ? 'on' : 'new'
}

/** Whether two runs wrote one sequence in some state, and in how many states a later run went on. */
function explore(flaw: Flaw): { readonly isBroken: boolean; readonly continued: number } {
  const seen = new Set([JSON.stringify(start)])
  let continued = 0
  for (const text of seen) {
    for (const next of steps(text, flaw)) {
      if (Object.values(next.writers).some((runs) => runs.length > 1)) return { isBroken: true, continued }
      const key = JSON.stringify(next)
      if (seen.has(key)) continue
      seen.add(key)
      if (next.runs.some((run) => run?.mode === 'on' && run.id > 1)) continued++
    }
  }
  return { isBroken: false, continued }
}

test('[R22] no sequence of an origin is written by two runs', () => {
  const { isBroken, continued } = explore('none')
  expect(isBroken).toBe(false)
  expect(continued).toBeGreaterThan(1_000)
})

test.each(['reusable', 'early', 'unstored', 'node-makes', 'peer-remembers'] as const)(
  '[R22] the model finds the flaw %s',
  (flaw) => expect(explore(flaw).isBroken).toBe(true),
)
