/** One step of an agent, in terms that every system can serve. */
import { hosts } from '../coordination/deployment.ts'

export type StepCard = {
  readonly title: string
  readonly status: string
  readonly priority: number
  readonly text: string
}

export interface CardRead {
  /** Raises the priority by one. Throws if the card has changed since the read. */
  postpone(): PromiseLike<unknown>
}

export interface StepAgent {
  /** Throws if the card is absent. */
  get(key: string): Promise<CardRead>
  /** Returns the `queriedCards` open cards that are first by priority. */
  query(): Promise<readonly unknown[]>
  put(key: string, card: StepCard): PromiseLike<unknown>
}

/** One way to use a system. */
export interface StepSetup {
  readonly name: string
  /** One on each host. */
  readonly agents: readonly StepAgent[]
  /** Sets the one-way delay between hosts. */
  delay(delayMs: number): Promise<void>
}

/** Starts the servers of a system, and returns once every host can read all cards. */
export type StartSetups = (stack: AsyncDisposableStack, dir: string) => Promise<StepSetup[]>

export const boardSize = 2000
export const queriedCards = 10
/** NATS can only watch a prefix that ends in a dot. */
export const stepCardPrefix = 'card.'
const readsPerStep = 10
const fillBatch = 100

function cardOf(index: number): StepCard {
  return { title: `Card ${index}`, status: 'todo', priority: (index * 7919) % boardSize, text: 'x'.repeat(200) }
}

export async function fillCards(put: StepAgent['put']): Promise<void> {
  for (let first = 0; first < boardSize; first += fillBatch)
    await Promise.all(
      Array.from({ length: fillBatch }, (_, at) => put(`${stepCardPrefix}${first + at}`, cardOf(first + at))),
    )
}

let stepCount = 0

/** Pipelined, a step sends all its reads at once, and then all its writes. Each step updates another card. */
export async function takeStep(agent: StepAgent, isPipelined: boolean): Promise<void> {
  const index = stepCount++
  const callAll = async (calls: readonly (() => PromiseLike<unknown>)[]): Promise<unknown[]> => {
    if (isPipelined) return Promise.all(calls.map((call) => call()))
    const results: unknown[] = []
    for (const call of calls) results.push(await call())
    return results
  }
  const gets = Array.from(
    { length: readsPerStep },
    (_, at) => () => agent.get(`${stepCardPrefix}${(index + 199 * at) % boardSize}`),
  )
  const [rows, read] = (await callAll([() => agent.query(), ...gets])) as [unknown[], CardRead]
  if (rows.length !== queriedCards) throw new Error(`the query returned ${rows.length} of ${queriedCards} cards`)
  const card = cardOf(index)
  await callAll([
    () => agent.put(`note.${index}`, card),
    () => agent.put(`result.${index}`, card),
    () => read.postpone(),
  ])
}

/** Takes a step on each host in turn, and returns the mean of their milliseconds. */
export async function timeSteps({ agents }: StepSetup, isPipelined: boolean): Promise<number> {
  const startMs = performance.now()
  for (const agent of agents) await takeStep(agent, isPipelined)
  return (performance.now() - startMs) / hosts.length
}
