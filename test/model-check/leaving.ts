/**
 * A model of leaving (docs/internals/decisions/fleet.md#leaving), which tries every order of steps and frames. Every
 * host may leave at any time, and has its disk deleted afterwards. Meanwhile a job writes to one of them, and a host is
 * killed, gives up leaving, or has its link reset. Any step may be delayed for ever, which covers frozen processes.
 *
 * The promise: a write that was ever stored, and so may have been acknowledged, is on a disk that still exists.
 */

export const flaws = [
  'no roll call',
  'an answer to an earlier roll call counts',
  'a leaving peer confirms',
  'an answer overtakes the announcement',
  'a new link omits the announcement',
  'a sealed host accepts writes',
  'a report covers writes that are only in memory',
] as const

type Flaw = (typeof flaws)[number] | 'none'
/** A set of writes, with one bit for each. */
type Writes = number
const firstWrite: Writes = 1
const jobWrite: Writes = 2

type Frame =
  | { readonly kind: 'retired'; readonly isLeaving: boolean }
  | { readonly kind: 'ack'; readonly round: number }
  | { readonly kind: 'stored'; readonly writes: Writes }

/** A host's link to the one peer that it asks to take over. */
interface Link {
  /** The frames on their way from that peer, in order. */
  readonly frames: readonly Frame[]
  readonly isPeerLeaving: boolean
  readonly hasAnswered: boolean
  readonly reported: Writes
}

interface Host {
  readonly successor: number
  readonly stage: 'member' | 'announced' | 'sealed' | 'confirmed' | 'gone'
  readonly round: number
  readonly memory: Writes
  readonly disk: Writes
  readonly link: Link
}

interface State {
  readonly hosts: readonly Host[]
  readonly faultsLeft: number
  readonly isJobPending: boolean
}

const newLink: Link = { frames: [], isPeerLeaving: false, hasAnswered: false, reported: 0 }

/** `successors` has the index of each host's successor. At first, only host 0 has a write. */
export function startOf(successors: readonly number[], faultsLeft: number, isJobPending: boolean): State {
  const hosts = successors.map((successor, at): Host => {
    const writes = at === 0 ? firstWrite : 0
    return { successor, stage: 'member', round: 0, memory: writes, disk: writes, link: newLink }
  })
  return { hosts, faultsLeft, isJobPending }
}

const hostOf = ({ hosts }: State, at: number): Host => hosts[at] as Host
const covers = (writes: Writes, wanted: Writes): boolean => (writes & wanted) === wanted
const enqueued = (link: Link, frame: Frame): Link => ({ ...link, frames: [...link.frames, frame] })

function updated(state: State, at: number, change: Partial<Host>): State {
  return { ...state, hosts: state.hosts.with(at, { ...hostOf(state, at), ...change }) }
}

/** Changes the links of the hosts whose successor is the host `at`. */
function withDependents(state: State, at: number, change: (link: Link) => Link): State {
  const dependsOnIt = ({ successor, stage }: Host): boolean => successor === at && stage !== 'gone'
  const hosts = state.hosts.map((host) => (dependsOnIt(host) ? { ...host, link: change(host.link) } : host))
  return { ...state, hosts }
}

function announced(state: State, at: number, isLeaving: boolean): State {
  const next = updated(state, at, { stage: isLeaving ? 'announced' : 'member' })
  return withDependents(next, at, (link) => enqueued(link, { kind: 'retired', isLeaving }))
}

function* dataSteps(state: State, at: number, flaw: Flaw): Generator<State> {
  const { stage, memory } = hostOf(state, at)
  yield updated(state, at, { disk: memory })
  const isSealed = stage === 'sealed' || stage === 'confirmed'
  if (isSealed && flaw !== 'a sealed host accepts writes') return
  if (state.isJobPending) yield updated({ ...state, isJobPending: false }, at, { memory: memory | jobWrite })
  for (const other of state.hosts) {
    if (other.stage !== 'gone') yield updated(state, at, { memory: memory | other.disk })
  }
}

function* leavingSteps(state: State, at: number, flaw: Flaw): Generator<State> {
  const { stage, round, memory, link } = hostOf(state, at)
  if (stage === 'member') yield announced(state, at, true)
  if (stage === 'announced') {
    yield updated(state, at, { stage: 'sealed', round: round + 1, link: { ...link, hasAnswered: false } })
  }
  const hasAnswered = link.hasAnswered || flaw === 'no roll call'
  const isStaying = !link.isPeerLeaving || flaw === 'a leaving peer confirms'
  if (stage === 'sealed' && hasAnswered && isStaying && covers(link.reported, memory)) {
    yield updated(state, at, { stage: 'confirmed' })
  }
  if (stage === 'confirmed') yield updated(state, at, { stage: 'gone', link: newLink })
}

/** The successor sends a frame, or the host receives one. */
function* linkSteps(state: State, at: number, flaw: Flaw): Generator<State> {
  const { successor, stage, round, link } = hostOf(state, at)
  const peer = hostOf(state, successor)
  const withLink = (next: Link): State => updated(state, at, { link: next })
  if (peer.stage !== 'gone' && stage === 'sealed') {
    const ack: Frame = { kind: 'ack', round }
    const isAnswerSent = link.hasAnswered || link.frames.some((frame) => frame.kind === 'ack' && frame.round === round)
    const overtakes = flaw === 'an answer overtakes the announcement'
    if (!isAnswerSent) yield withLink(overtakes ? { ...link, frames: [ack, ...link.frames] } : enqueued(link, ack))
    const writes = flaw === 'a report covers writes that are only in memory' ? peer.memory : peer.disk
    const lastReport = link.frames.findLast((frame) => frame.kind === 'stored')?.writes ?? link.reported
    if (writes !== lastReport) yield withLink(enqueued(link, { kind: 'stored', writes }))
  }
  const [frame, ...frames] = link.frames
  if (frame?.kind === 'retired') yield withLink({ ...link, frames, isPeerLeaving: frame.isLeaving })
  if (frame?.kind === 'stored') yield withLink({ ...link, frames, reported: frame.writes })
  if (frame?.kind === 'ack') {
    const counts = frame.round === round || flaw === 'an answer to an earlier roll call counts'
    yield withLink({ ...link, frames, hasAnswered: link.hasAnswered || counts })
  }
}

function* faultSteps(before: State, at: number, flaw: Flaw): Generator<State> {
  if (before.faultsLeft === 0) return
  const state = { ...before, faultsLeft: before.faultsLeft - 1 }
  const { successor, stage, disk } = hostOf(state, at)
  const isAnnounced = hostOf(state, successor).stage !== 'member' && flaw !== 'a new link omits the announcement'
  const link = isAnnounced ? enqueued(newLink, { kind: 'retired', isLeaving: true }) : newLink
  // The link is reset.
  yield updated(state, at, { link })
  // The host is killed, and starts again as a member.
  yield withDependents(updated(state, at, { stage: 'member', memory: disk, link }), at, () => newLink)
  // Leaving times out.
  if (stage === 'announced' || stage === 'sealed') yield announced(state, at, false)
}

function isBroken({ hosts }: State): boolean {
  const unionOf = (some: readonly Host[]): Writes => some.reduce((writes, { disk }) => writes | disk, 0)
  return !covers(unionOf(hosts.filter(({ stage }) => stage !== 'gone')), unionOf(hosts))
}

/** Returns a state that breaks the promise, if there is one, and the most hosts that have left in any state. */
export function explore(start: State, flaw: Flaw): { readonly broken: State | undefined; readonly maxGone: number } {
  const states = new Map([[JSON.stringify(start), start]])
  let maxGone = 0
  for (const state of states.values()) {
    if (isBroken(state)) return { broken: state, maxGone }
    maxGone = Math.max(maxGone, state.hosts.filter(({ stage }) => stage === 'gone').length)
    for (const [at, { stage }] of state.hosts.entries()) {
      if (stage === 'gone') continue
      for (const stepsOf of [dataSteps, leavingSteps, linkSteps, faultSteps]) {
        for (const next of stepsOf(state, at, flaw)) {
          const key = JSON.stringify(next)
          if (!states.has(key)) states.set(key, next)
        }
      }
    }
  }
  return { broken: undefined, maxGone }
}
