/** The agents of outcomes.ts. They run the first code that comes to mind, and keep a ledger of what was acknowledged. */
import { setTimeout as sleep } from 'node:timers/promises'
import type { SkeinClient } from '../../packages/client/index.ts'
import { createWorker } from '../../packages/worker/index.ts'
import type { Prng } from '../../src/base/prng.ts'
import { SkeinError } from '../../src/index.ts'
import type { Pattern } from './outcome-patterns.ts'

export type AgentSpace = ReturnType<SkeinClient['space']>

export const planKey = 'plan'
const accounts = Array.from({ length: 6 }, (_, at) => `account/${at}`)
const openingBalance = 1_000
const firstSteps = Array.from({ length: 400 }, (_, at) => `step ${at}.`)
const maxPauseMs = 900

export class Ledger {
  /** By key: the field with the number, and the value that it must have. */
  readonly numbers = new Map<string, { readonly field: string; readonly value: number }>()
  /** Whether each step of the plan has been ticked. */
  readonly steps = new Map<string, boolean>()
  readonly tasks = new Set<string>()
  /** By the key of a pattern: how many agents have made its first write. */
  readonly firstWrites = new Map<string, number>()
  /** Those that the agents run in this space. */
  readonly patterns: readonly Pattern[]
  changes = 0

  constructor(patterns: readonly Pattern[]) {
    this.patterns = patterns
  }

  add(key: string, field: string, by: number): void {
    this.numbers.set(key, { field, value: (this.numbers.get(key)?.value ?? 0) + by })
    this.changes++
  }

  /** A reset, a charge or an opening balance counts once, however many sides made it. The first use of each still counts. */
  addUse(key: string, { first, step, isFirstAUse }: Pattern, isFirst: boolean): void {
    if (!this.numbers.has(key)) this.add(key, 'n', first.n - (isFirstAUse ? step : 0))
    if (isFirst) this.firstWrites.set(key, (this.firstWrites.get(key) ?? 0) + 1)
    if (!isFirst || isFirstAUse) this.add(key, 'n', step)
  }
}

export const planLine = (step: string, isTicked: boolean): string => `- [${isTicked ? 'x' : ' '}] ${step}`

export async function openBooks(space: AgentSpace, patterns: readonly Pattern[], outages: number): Promise<Ledger> {
  const ledger = new Ledger(patterns)
  for (const { prefix, before } of patterns) {
    if (before === undefined) continue
    for (let epoch = 0; epoch <= outages; epoch++) await space.record(prefix + epoch).set(before)
  }
  for (const key of accounts) {
    await space.record(key).set({ balance: openingBalance })
    ledger.add(key, 'balance', openingBalance)
  }
  await space.text(planKey).append(firstSteps.map((step) => `${planLine(step, false)}\n`).join(''))
  for (const step of firstSteps) ledger.steps.set(step, false)
  return ledger
}

export class LedgerAgent {
  /** Rounds of all its activities. */
  rounds = 0
  readonly #name: string
  readonly #space: AgentSpace
  readonly #ledger: Ledger
  readonly #random: Prng

  constructor(name: string, space: AgentSpace, ledger: Ledger, random: Prng) {
    this.#name = name
    this.#space = space.as({ agent: name })
    this.#ledger = ledger
    this.#random = random
  }

  /** `epoch` names the entries that are new in each outage, so that several sides make their first write. */
  async write(epoch: () => number, signal: AbortSignal): Promise<void> {
    for (; !signal.aborted; this.rounds++) {
      const count = this.#random.chance(0.5) ? 'count/all' : `count/epoch-${epoch()}`
      const uses = this.#ledger.patterns.map((pattern) => this.#use(pattern, pattern.prefix + epoch()))
      await Promise.all([this.#transfer(), this.#count(count), this.#editPlan(), this.#addTask(), ...uses])
      await sleep(this.#below(maxPauseMs))
    }
  }

  takeTasks(signal: AbortSignal): Promise<void> {
    const worker = createWorker(this.#space)
    worker.task('review', { run: () => this.#count('count/reviews') })
    return worker.work({ signal })
  }

  #below(bound: number): number {
    return this.#random.uint32() % bound
  }

  async #transfer(): Promise<void> {
    const at = this.#below(accounts.length)
    const amount = 1 + this.#below(9)
    const changes = [
      [accounts[at] as string, -amount],
      [accounts.toSpliced(at, 1)[this.#below(accounts.length - 1)] as string, amount],
    ] as const
    await this.#space.transact(async (tx) => {
      for (const [key, by] of changes) {
        const { value } = await tx.record(key).get()
        void tx.record(key).set({ balance: Number(value?.['balance']) + by })
      }
    })
    for (const [key, by] of changes) this.#ledger.add(key, 'balance', by)
  }

  /** `lastBy` is disputed beside the number, and must not keep it from being right. */
  async #count(key: string): Promise<void> {
    await this.#space.record(key).update((old) => ({ n: Number(old?.['n'] ?? 0) + 1, lastBy: this.#name }))
    this.#ledger.add(key, 'n', 1)
  }

  async #use(pattern: Pattern, key: string): Promise<void> {
    let isFirst = false
    await this.#space.record(key).update((old) => {
      isFirst = pattern.isFirst(old)
      return isFirst ? pattern.first : { n: Number(old?.['n']) + pattern.step }
    })
    this.#ledger.addUse(key, pattern, isFirst)
  }

  /** Ticks one of the first open steps, so that the sides of an outage often tick the same, or appends a step. */
  async #editPlan(): Promise<void> {
    const plan = this.#space.text(planKey)
    const { value } = await plan.get()
    const step = [...value.matchAll(/^- \[ \] (.*)$/gm)][this.#below(8)]?.[1]
    if (step === undefined || this.#random.chance(0.3)) {
      const added = `step ${this.rounds} of ${this.#name}.`
      await plan.append(`${planLine(added, false)}\n`)
      if (!this.#ledger.steps.has(added)) this.#ledger.steps.set(added, false)
      return
    }
    try {
      await plan.replace(planLine(step, false), planLine(step, true))
      this.#ledger.steps.set(step, true)
    } catch (error) {
      // Another agent has ticked it since the read.
      if (!(error instanceof SkeinError && ['invalid_argument', 'not_found'].includes(error.code))) throw error
    }
  }

  async #addTask(): Promise<void> {
    if (this.#random.chance(0.5)) return
    const id = `review/${this.#name}-${this.rounds}`
    await this.#space.tasks.add(id, { input: null })
    this.#ledger.tasks.add(id)
  }
}
