/** Stores the labelled memories on a node, to learn which pairs of them its detector is asked about. */
import { setTimeout as sleep } from 'node:timers/promises'
import { memoryPlugin } from '../../../packages/memory/plugin.ts'
import { changeMemories } from '../../../packages/memory/read-write-memories.ts'
import type { DetectorBody, DetectorResponse } from '../../../src/conflicts/driver/endpoints.ts'
import { conflictsOf } from '../../../src/conflicts/protocol.ts'
import { openNode } from '../../../src/open/open.ts'
import { trustedCaller } from '../../../src/service/auth/authorize.ts'
import { Sessions } from '../../../src/service/dedup/sessions.ts'
import { Service } from '../../../src/service/service.ts'
import type { LabelledPair } from './accuracy.ts'
import { consistent, contradicting } from './labelled-memories.ts'

const space = 'memory'
const pollMs = 50

export interface ComparedMemories {
  /** As the detector receives them, the older memory first. */
  readonly pairs: readonly LabelledPair[]
  /** The contradictions that no detector can find, because the node does not ask about them. */
  readonly notCompared: readonly LabelledPair[]
  /** The memories that are part of no contradiction. */
  readonly undisputed: ReadonlySet<string>
}

interface Memory {
  readonly about: string
  readonly text: string
}

const statementOf = ({ about, text }: Memory): string => `${about}: ${text}`

/** Returns the labelled memories in the order of their writing. Each round has the next memory of every subject. */
export function memoryRounds(): readonly (readonly Memory[])[] {
  const memories = [
    ...Object.entries(consistent).flatMap(([about, texts]) => texts.map((text) => ({ about, text }))),
    ...contradicting.map(([about, text]) => ({ about, text })),
  ]
  const subjects = [...Map.groupBy(memories, ({ about }) => about).values()]
  const rounds = Math.max(...subjects.map(({ length }) => length))
  // Counted from the end, so that a subject with one memory comes after those that it may contradict.
  return Array.from({ length: rounds }, (_, round) =>
    subjects.flatMap((ofSubject) => ofSubject.at(round - rounds) ?? []),
  )
}

export async function comparedMemories(): Promise<ComparedMemories> {
  const rounds = memoryRounds()
  const contradictions = contradicting.map(([about, text, rival, rivalAbout = about]) => {
    if (consistent[rivalAbout]?.includes(rival) !== true) throw new Error(`${rivalAbout} has no memory "${rival}"`)
    return { a: statementOf({ about: rivalAbout, text: rival }), b: statementOf({ about, text }), contradiction: true }
  })
  const pairs = (await askedPairs(rounds)).map(
    ([a, b]) =>
      contradictions.find((pair) => [a, b].includes(pair.a) && [a, b].includes(pair.b)) ?? {
        a,
        b,
        contradiction: false,
      },
  )
  const disputed = new Set(contradictions.flatMap(({ a, b }) => [a, b]))
  return {
    pairs,
    notCompared: contradictions.filter((pair) => !pairs.includes(pair)),
    undisputed: new Set(
      rounds
        .flat()
        .map(statementOf)
        .filter((statement) => !disputed.has(statement)),
    ),
  }
}

/** Stores each round, and waits for its comparisons. The node has no embedding model. */
async function askedPairs(rounds: readonly (readonly Memory[])[]): Promise<readonly (readonly [string, string])[]> {
  const asked: (readonly [string, string])[] = []
  const record = ({ sides: [a, b] }: DetectorBody): DetectorResponse => {
    asked.push([a.text, b.text])
    return { score: 0 }
  }
  await using node = await openNode({ memory: true, plugins: [memoryPlugin()], conflicts: { detectors: { record } } })
  const service = new Service(node, await Sessions.open(node))
  for (const memories of rounds) {
    await changeMemories(service, trustedCaller('local'), { space, agent: 'agent', memories })
    while (conflictsOf(node.machine).of(node.replica.open(space)).groups.size > 0) await sleep(pollMs)
  }
  return asked
}
