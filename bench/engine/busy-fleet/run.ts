/** `npm run bench -- busy`: which collisions reach a target, a resolver and a person while agents keep working. */
import { monitorEventLoopDelay } from 'node:perf_hooks'
import { setTimeout as sleep } from 'node:timers/promises'
import { parseArgs } from 'node:util'
import { cluster } from '../../../packages/testing/index.ts'
import { prng } from '../../../src/base/prng.ts'
import { defineSpace, type Conflict, type ConflictEndpointOptions, type SkeinNode } from '../../../src/index.ts'
import { Board, heartbeatField, writeKinds, type BoardSettings, type Collision } from './board.ts'
import { choices, decideSlowly, type Attempt, type ChoiceName } from './person.ts'

const help = `npm run bench -- busy [--seed N] [--writes set|update] [--cards N]

Twelve agents on three nodes think for 1 to 4 s and write a field, on 10 or 30 cards, with set or with update. They work
through a partition of 20 s, and for at least 75 s after it. A collision is a value that a rival hid, and that no later
writer read. Takes two to four minutes, mostly idle, and prints Markdown tables.

Exits with 1 unless every collision is notified, is still in a conflict after a minute, and is decided by a resolver that
takes 5 s, and unless a person who takes a minute can decide every conflict, with each choice. If a decision is stale, the
person takes 3 s to confirm what has changed.

All nodes share this process. If it is short of processor time, replication lags and agents keep colliding, so that more
decisions are stale. The last line shows that. Then run one variant at a time.
`

const cardCounts = [10, 30]
const partitionMs = 20_000
/** Only ends a hang. */
const syncTimeoutMs = 120_000
/** Collisions are counted until this long after the nodes have synced. */
const observedMs = 15_000
const minuteMs = 60_000
const resolverMs = 5_000
const observeIntervalMs = 1_000
const choiceNames = Object.keys(choices) as ChoiceName[]

type Variant = Omit<BoardSettings, 'space'>

/** How many of a board's collisions reached someone. */
type Share = readonly [reached: number, collisions: number]

interface Result extends Variant {
  readonly shares: Readonly<Record<string, Share>>
  readonly attempts: ReadonlyMap<ChoiceName, readonly Attempt[]>
}

const valuesOf = ({ sides }: Conflict): unknown[] => sides.flatMap(({ values }) => values.map(({ value }) => value))

function shareOf(collisions: readonly Collision[], hasReached: (collision: Collision) => boolean): Share {
  return [collisions.filter(hasReached).length, collisions.length]
}

/** What the target and the resolver of a fleet have received. */
class Recipients {
  /** Each item is a space and a key. */
  readonly notified = new Set<string>()
  /** When the resolver first responded about each value. */
  readonly resolvedAt = new Map<unknown, number>()

  readonly endpoints: ConflictEndpointOptions = {
    targets: [
      {
        notify: (notification) => {
          const conflicts = notification.event === 'conflict' ? [notification.conflict] : notification.conflicts
          for (const { space, keys } of conflicts) this.notified.add(`${space} ${keys.join()}`)
        },
      },
    ],
    resolvers: {
      slow: async ({ conflict }) => {
        await sleep(resolverMs)
        for (const value of valuesOf(conflict)) if (!this.resolvedAt.has(value)) this.resolvedAt.set(value, Date.now())
        return { choice: { kind: 'keep-both' } }
      },
    },
  }
}

/** Runs one fleet. It has a board that nobody attends to, one for the resolver, and one for each choice of the person. */
async function measure(variant: Variant, seed: number): Promise<Result> {
  const recipients = new Recipients()
  await using fleet = await cluster(3, { node: { conflicts: recipients.endpoints } })
  const node: SkeinNode = fleet.nodes[0]
  const boardOf = (space: string, hasResolver = false): Board => {
    const policies = hasResolver ? [{ name: 'ask', resolution: 'accept', resolver: 'slow' } as const] : []
    node.space(space, defineSpace({ lastWriteWins: [heartbeatField], policies }))
    return new Board(fleet.nodes, { ...variant, space })
  }
  const list = ({ space }: Board, state: Conflict['state']): Promise<Conflict[]> =>
    Array.fromAsync(node.conflicts.list({ space, state }))
  const [unattended, resolved] = [boardOf('unattended'), boardOf('resolved', true)]
  const attended = choiceNames.map((choice, at) => ({ choice, board: boardOf(`person-${at}`) }))
  const boards = [unattended, resolved, ...attended.map(({ board }) => board)]
  for (const board of boards) await board.create(node)
  await fleet.converged()

  const stop = new AbortController()
  const working = Promise.all(boards.map((board) => board.work(prng(seed), stop.signal)))
  try {
    await fleet.partition([0], [1, 2])
    await sleep(partitionMs)
    await fleet.heal()
    const observer = setInterval(() => [unattended, resolved].map((board) => board.observe()), observeIntervalMs)
    await Promise.all(fleet.nodes.map((each) => each.synced({ peers: 2, timeoutMs: syncTimeoutMs })))
      .then(() => sleep(observedMs))
      .finally(() => clearInterval(observer))
    const attempts = attended.map(async ({ choice, board }) => {
      const conflicts = await list(board, 'open')
      return [choice, await Promise.all(conflicts.map((conflict) => decideSlowly(node, conflict, choice)))] as const
    })
    await sleep(minuteMs)
    const [waiting, asked] = [unattended.collisions(), resolved.collisions()]
    const open = new Set((await list(unattended, 'open')).flatMap(valuesOf))
    const decided = [...(await list(resolved, 'open')), ...(await list(resolved, 'closed'))]
    const isDecided = ({ key, value }: Collision): boolean =>
      decided
        .flatMap(({ keys, decisions }) => (keys.includes(key) ? decisions : []))
        .some(({ agent, at }) => agent === 'policy:ask' && at >= (recipients.resolvedAt.get(value) ?? Infinity))
    const shares = {
      notified: shareOf(waiting, ({ key }) => recipients.notified.has(`${unattended.space} ${key}`)),
      'there after a minute': shareOf(waiting, ({ value }) => open.has(value)),
      'seen by the resolver': shareOf(asked, ({ value }) => recipients.resolvedAt.has(value)),
      'decided by it': shareOf(asked, isDecided),
    }
    return { ...variant, shares, attempts: new Map(await Promise.all(attempts)) }
  } finally {
    stop.abort()
    await working
  }
}

function table(head: readonly string[], rows: readonly (readonly (string | number)[])[]): string {
  return [head, head.map(() => '---'), ...rows].map((cells) => `| ${cells.join(' | ')} |\n`).join('')
}

function report(results: readonly Result[]): string {
  const collisions = table(
    ['writes', 'cards', ...Object.keys(results[0]?.shares ?? {})],
    results.map(({ writes, cards, shares }) => [
      writes,
      cards,
      ...Object.values(shares).map((share) => share.join(' of ')),
    ]),
  )
  const rows = choiceNames.flatMap((choice) =>
    results.map(({ writes, cards, attempts }) => {
      const all = attempts.get(choice) ?? []
      const count = (outcome: Attempt['outcome']): number => all.filter((each) => each.outcome === outcome).length
      const confirmed = all.filter(({ outcome, confirmations }) => outcome === 'decided' && confirmations > 0)
      const most = Math.max(0, ...confirmed.map(({ confirmations }) => confirmations))
      const decided = [count('decided') - confirmed.length, confirmed.length, most]
      return [choice, writes, cards, all.length, ...decided, count('gone'), count('given up')]
    }),
  )
  const outcomes = ['decided at once', 'after confirming', 'most confirmations', 'gone', 'given up']
  return `${collisions}\n${table(['choice', 'writes', 'cards', 'conflicts', ...outcomes], rows)}`
}

/** A board without a collision proves nothing. */
function meetsGoals({ shares, attempts }: Result): boolean {
  return (
    Object.values(shares).every(([reached, collisions]) => collisions > 0 && reached === collisions) &&
    [...attempts.values()].every((all) => all.length > 0 && all.every(({ outcome }) => outcome === 'decided'))
  )
}

export async function benchBusyFleet(args: string[]): Promise<number> {
  const options = {
    seed: { type: 'string', default: '1' },
    writes: { type: 'string' },
    cards: { type: 'string' },
    help: { type: 'boolean', default: false },
  } as const
  const { values } = parseArgs({ args, options })
  const seed = Number(values.seed)
  const counts = values.cards === undefined ? cardCounts : [Number(values.cards)]
  const kinds = writeKinds.filter((kind) => kind === (values.writes ?? kind))
  if (values.help || kinds.length === 0 || ![seed, ...counts].every((each) => Number.isSafeInteger(each) && each > 0)) {
    process.stdout.write(help)
    return values.help ? 0 : 2
  }
  const variants = kinds.flatMap((writes) => counts.map((cards) => ({ writes, cards })))
  const delays = monitorEventLoopDelay()
  delays.enable()
  const results = await Promise.all(variants.map((variant) => measure(variant, seed)))
  const delayMs = Math.round(delays.percentile(99) / 1e6)
  process.stdout.write(`${report(results)}\nEvent loop delay, p99: ${delayMs} ms\n`)
  return results.every(meetsGoals) ? 0 : 1
}
