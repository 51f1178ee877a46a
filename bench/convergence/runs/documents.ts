/**
 * Documents: one node types a generated session while the others read. Then all nodes set fields of one JSON document,
 * round-robin.
 */
import { createHash } from 'node:crypto'
import { setTimeout as sleep } from 'node:timers/promises'
import { nowUs } from '../clock.ts'
import type { Keys } from '../control.ts'
import { edited, typing } from '../../harness/typing.ts'
import { Fleet } from '../fleet.ts'
import { takenFigures } from '../sample.ts'
import type { RunContext, DocumentsRun, Result } from '../scenario.ts'
import { lagAmong, writePaced, soonUs } from '../stage.ts'

const phase = 1
const lookMs = 5

export async function documents({ contestant, run, withinMs, progress }: RunContext<DocumentsRun>): Promise<Result[]> {
  const { nodes, count, rate, writes, valueBytes } = run
  await using fleet = await Fleet.open(contestant, { nodes })
  const results: Result[] = []

  await fleet.all('follow', {})
  progress('text')
  const expected = createHash('sha256')
    .update(edited(typing(count)))
    .digest('hex')
  const before = await fleet.taken()
  const startUs = soonUs()
  await fleet.member(0).ask('type', { count, startUs }, withinMs)
  // The nodes are polled only at the end, because reading a long text takes longer than typing a character.
  const thereUs = await Promise.all(fleet.members.map((member) => whenTyped(member, expected, withinMs)))
  const typedFigures = takenFigures(before, await fleet.taken(), count)
  results.push({
    setting: `text, ${count.toLocaleString('en')} edits`,
    processes: fleet.took,
    figures: { rate: count / ((Math.max(...thereUs) - startUs) / 1e6), ...typedFigures },
  })

  progress('JSON')
  const keys: Keys = { of: 'own', name: 'agent', count: 30 }
  const set = { phase, keys, valueBytes, rate, writes, exactly: true, withinMs, isJson: true }
  const start = await fleet.taken()
  const done = await writePaced(fleet.members, { ...set, firstUs: soonUs() })
  const lags = await lagAmong(fleet.members, { phase, withinMs, ...done })
  const taken = takenFigures(start, await fleet.taken(), done.writes)
  const setting = `JSON, ${rate} edits a second`
  results.push({ ...lags, setting, figures: { ...lags.figures, ...taken }, processes: fleet.took })
  return results
}

async function whenTyped(member: Fleet['members'][number], expected: string, withinMs: number): Promise<number> {
  const endUs = nowUs() + 1000 * withinMs
  for (;;) {
    const { digest, length } = await member.ask('text', {})
    const atUs = nowUs()
    if (digest === expected) return atUs
    if (atUs > endUs)
      throw new Error(`${member.name} has a different text of ${length} characters after ${withinMs / 1000} s`)
    await sleep(lookMs)
  }
}
