/**
 * An agent on each node runs generated programs: first connected, then with every node cut off, and on through the heal.
 * The callers count their winners, and the conflicts must match. Then all agents decide each conflict at once.
 */
import { mkdirSync } from 'node:fs'
import { SkeinError, type Conflict } from '../../src/index.ts'
import { prng, type Prng } from '../../src/base/prng.ts'
import { falseRaces, racersAmong, silentRaces, type Winner } from '../support/races/judge.ts'
import {
  conditionalKeys,
  generateProgram,
  generateWrite,
  programTypes,
  type ProgramType,
  type Step,
} from '../support/races/programs.ts'
import { stackOf, type Campaign } from './campaign.ts'
import { TestCluster, type TestClusterSettings } from './cluster.ts'
import { Findings } from './findings.ts'
import { defaultSpace as space } from './history.ts'
import type { TestMember } from './member.ts'

const entriesPerType = 5
const prefix = 'program/'
const convergenceTimeoutMs = 60_000
const rejectionCodes: readonly string[] = ['version_mismatch', 'claim_held', 'conflict_closed']

export async function checkRaces(seed: number, settings: Omit<TestClusterSettings, 'random'>): Promise<Campaign> {
  mkdirSync(settings.home, { recursive: true })
  const random = prng(seed)
  const cluster = await TestCluster.open({ ...settings, random: random.fork(1) })
  const findings = new Findings()
  try {
    await cluster.startAll()
    await cluster.awaitFullMesh()
    // Otherwise one decision could reach the other nodes before their own requests do.
    await cluster.delay(5)
    await new Races(cluster, random.fork(2), findings).run()
    findings.problems.push(...cluster.crashes)
  } catch (error) {
    findings.problems.push(`the run ended early: ${stackOf(error)}`)
  } finally {
    await cluster.close()
  }
  const { anomalies, problems, stats } = findings
  return { anomalies, problems, stats, faults: [] }
}

export async function countMissedTurns({ members }: TestCluster): Promise<number> {
  let count = 0
  for (const { url } of members) {
    const metrics = await (await fetch(`${url}/metrics`)).text()
    count += Number(/^skein_conditional_writes_total\{.*"without_turn".*\} (\d+)/m.exec(metrics)?.[1] ?? 0)
  }
  return count
}

interface Subject {
  readonly type: ProgramType
  readonly key: string
}

type Phase = 'connected' | 'apart' | 'healing'

interface CountedWinner extends Winner {
  readonly phase: Phase
  readonly withoutTurn: boolean
  /** A write that only confirms present values may have won too, but its caller cannot tell. */
  readonly changed: boolean
}

class Races {
  readonly #cluster: TestCluster
  readonly #random: Prng
  readonly #findings: Findings
  readonly #winners: CountedWinner[] = []

  constructor(cluster: TestCluster, random: Prng, findings: Findings) {
    this.#cluster = cluster
    this.#random = random
    this.#findings = findings
  }

  async run(): Promise<void> {
    const cluster = this.#cluster
    const subjects = programTypes.flatMap((type) =>
      Array.from({ length: entriesPerType }, (_, number) => ({ type, key: `${prefix}${type}/${number}` })),
    )
    const some = (share: number): Subject[] => subjects.filter(() => this.#random.chance(share))
    // A node stalls while it loads the library of a document type, and would miss turns.
    for (const type of ['text', 'doc'] as const) {
      const subject = { type, key: `${prefix}${type}/0` }
      const step = { operations: [generateWrite(this.#random, type, subject.key, 'first')], isBased: false }
      await Promise.all(cluster.members.map((member) => this.#take(member, subject, step, 'connected')))
    }
    await cluster.converged({ timeoutMs: convergenceTimeoutMs })
    await this.#runPrograms('connected', some(0.6))
    await cluster.converged({ timeoutMs: convergenceTimeoutMs })
    await cluster.partition(...cluster.members.map(({ index }) => [index]))
    await this.#runPrograms('apart', some(0.8))
    await cluster.heal()
    await this.#runPrograms('healing', some(0.3))
    await cluster.awaitFullMesh()
    const conflicts = await this.#openConflicts()
    this.#judge(conflicts)
    await this.#decideAll(conflicts)
  }

  async #runPrograms(phase: Phase, subjects: readonly Subject[]): Promise<void> {
    const run = async (member: TestMember, subject: Subject): Promise<void> => {
      for (const step of generateProgram(this.#random, subject.type, subject.key, `${phase}-${member.index}`))
        await this.#take(member, subject, step, phase)
    }
    await Promise.all(subjects.flatMap((subject) => this.#cluster.members.map((member) => run(member, subject))))
  }

  async #take(member: TestMember, subject: Subject, { operations, isBased, ttlMs }: Step, phase: Phase): Promise<void> {
    const agent = `agent-${member.index}`
    const handles = member.handle.space(space).as({ agent, ...(ttlMs !== undefined && { ttlMs }) })
    const basedOn: Record<string, string> = {}
    for (const { key, type = subject.type } of isBased ? operations : [])
      basedOn[key] = (await handles.read(key, type))?.version ?? ''
    const receipt = handles.transact(
      (tx) => {
        for (const { key, type, op, ...args } of operations)
          void (type === undefined ? tx.delete(key) : tx.run(key, type, op, args))
      },
      isBased ? { basedOn } : undefined,
    )
    if (!(await succeeds(receipt))) return
    const changed = await receipt.changed
    if (!changed && operations.every(({ op }) => op === 'delete')) return
    const withoutTurn = (await receipt.withoutTurn) === true
    for (const key of conditionalKeys(operations, basedOn))
      this.#winners.push({ key, agent, phase, withoutTurn, changed })
  }

  /** Callers know that writes on isolated nodes are concurrent. Of a write in the heal or in a stall, they cannot tell. */
  #judge(conflicts: readonly Conflict[]): void {
    const findings = this.#findings
    const winners = this.#winners
    const changers = winners.filter(({ changed }) => changed)
    const certain = racersAmong(changers, (a, b) => a.agent !== b.agent && a.phase === 'apart' && b.phase === 'apart')
    const stalled = new Set(
      winners.filter((each) => each.phase === 'connected' && each.withoutTurn).map(({ key }) => key),
    )
    const possible = racersAmong(winners, (a, b) => {
      if (a.agent === b.agent) return false
      return a.phase === 'connected' ? b.phase === 'connected' && stalled.has(a.key) : b.phase !== 'connected'
    })
    for (const message of silentRaces(certain, conflicts)) findings.report('listed race', message)
    for (const message of falseRaces(possible, conflicts)) findings.report('true race', message)
    const entries = (some: readonly Winner[]): number => new Set(some.map(({ key }) => key)).size
    findings.count('entries that must be a race', entries(certain))
    findings.count('entries that must be no race', entries(winners) - entries(possible))
    if (certain.length === 0) findings.problems.push('no entry had two winners in the partition')
  }

  async #decideAll(conflicts: readonly Conflict[]): Promise<void> {
    const findings = this.#findings
    const decided = new Set<string>()
    let missedTurns = await countMissedTurns(this.#cluster)
    for (const conflict of conflicts) {
      const winners = await this.#decide(conflict)
      if (winners === 1) {
        decided.add(conflict.id)
        continue
      }
      // A busy machine can stall a node. The response to a decision does not say whether it had its turn.
      const before = missedTurns
      missedTurns = await countMissedTurns(this.#cluster)
      if (winners > 1 && missedTurns > before) findings.count('conflicts decided without a turn')
      else findings.report('one decider', `${winners} agents have decided the conflict of ${conflict.keys.join()}`)
    }
    findings.count('conflicts with one decider', decided.size)
    if (decided.size === 0) findings.problems.push('no conflict had one decider')
    for (const { id, keys } of await this.#openConflicts())
      if (decided.has(id)) findings.report('one decider', `the conflict of ${keys.join()} is open after its decision`)
  }

  /** Returns the number of agents whose decision was acknowledged. */
  async #decide({ id }: Conflict): Promise<number> {
    const { members } = this.#cluster
    const { revision, sides } = (await this.#cluster.member(0).handle.conflicts.get(id, { space })) as Conflict
    // Each choice must end the conflict, which a pick does not if it announces a dispute between others.
    const picks = sides
      .filter(({ canPick, leavesOpen }) => canPick && leavesOpen === undefined)
      .map(({ name }) => ({ kind: 'pick', side: name }) as const)
    const outcomes = members.map(({ index, handle }) => {
      const choice = picks[index] ?? ({ kind: index % 2 === 0 ? 'keep-both' : 'dismiss' } as const)
      return succeeds(
        handle.conflicts.resolve(id, { space, revision, choice, agent: `decider-${index}`, reason: 'seen' }),
      )
    })
    return (await Promise.all(outcomes)).filter(Boolean).length
  }

  async #openConflicts(): Promise<Conflict[]> {
    await this.#cluster.converged({ timeoutMs: convergenceTimeoutMs })
    return Array.fromAsync(this.#cluster.member(0).handle.conflicts.list({ space, prefix }))
  }
}

/** Returns false if another caller was first. */
async function succeeds(call: PromiseLike<unknown>): Promise<boolean> {
  try {
    await call
    return true
  } catch (error) {
    if (error instanceof SkeinError && rejectionCodes.includes(error.code)) return false
    throw error
  }
}
