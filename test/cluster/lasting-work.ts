/** What agents do in the space that lasts for a whole endurance run, beyond the activities of a round. */
import type { Prng } from '../../src/base/prng.ts'
import { watchedPrefix } from './agent.ts'
import { ifAnswered, noResult, type Caller } from './caller.ts'
import { planKey } from './cards.ts'
import type { Work } from './history.ts'

export const documentKey = 'document'
/** The tasks that workers of `skein/worker` run, and those that MCP agents run. */
export const taskNames = { worker: 'sum', mcp: 'review' } as const
export const maxThinkMs = 1_000
/** Longer than most faults, so that some attempts are lost and most are not. */
const leaseMs = 6_000
/** The probability that a writer goes on with its passage. */
const continueShare = 0.6

interface Writer {
  readonly random: Prng
  unique(): string
  think(): Promise<boolean>
}

/** A marker is one word that is part of no other, such as `Xagent3x17Z`. */
function markerOf(writer: Writer): string {
  return `X${writer.unique().replaceAll('-', '').replaceAll('.', 'x')}Z`
}

export function markersIn(text: string): string[] {
  return text.match(/X[^XZ]*Z?/g) ?? []
}

/**
 * Appends a line with a marker, and then inserts further ones beside it, or replaces or deletes it. `send` replaces a
 * passage, and returns whether that was acknowledged.
 */
export async function editPassage(
  writer: Writer,
  send: (work: Work, find: string, text: string) => Promise<boolean>,
): Promise<void> {
  const { random } = writer
  const edit = { f: 'edit', key: documentKey } as const
  let marker = markerOf(writer)
  let isSaved = await send({ ...edit, inserts: marker }, '', `${marker}\n`)
  while (isSaved && random.chance(continueShare) && (await writer.think())) {
    if (random.chance(0.3)) {
      await send({ ...edit, deletes: marker }, marker, '')
      return
    }
    const next = markerOf(writer)
    isSaved = random.chance(0.5)
      ? await send({ ...edit, inserts: next }, marker, `${marker} ${next}`)
      : await send({ ...edit, inserts: next, deletes: marker }, marker, next)
    marker = next
  }
}

export function editDocument(caller: Caller): Promise<void> {
  return editPassage(caller, async (work, find, text) => {
    const result = await caller.do(work, (space) => noResult(space.text(documentKey).replace(find, text)))
    return result !== undefined
  })
}

export function addTask(caller: Caller): Promise<unknown> {
  const input = caller.unique()
  const task = `${taskNames.worker}/${input}`
  return caller.do({ f: 'add-task', key: task }, () =>
    noResult(caller.client.call('addTask', { space: caller.space, task, input, leaseMs })),
  )
}

/** Updates the one card of the space, which collides during every partition. */
export async function updatePlan(caller: Caller): Promise<void> {
  const card = await ifAnswered(caller.client.space(caller.space).record(planKey).get())
  if (card === undefined) return
  const fields = { status: caller.unique() }
  await caller.do({ f: 'update', key: planKey, read: card.value ?? {}, fields }, () => noResult(card.update(fields)))
}

/** Writes one of the registers that all agents watch. */
export function writeNote(caller: Caller): Promise<unknown> {
  const key = `${watchedPrefix}${caller.random.below(8)}`
  return ifAnswered(noResult(caller.client.space(caller.space).register(key).set(caller.unique())))
}
