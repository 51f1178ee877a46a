/** However an agent reaches Skein, an update that it based on a read is never silently lost. */
import { describe, test } from 'vitest'
import { firstSeed } from '../../support/random-runs.ts'
import { expectVerdict, runBoards, type PathName } from './board.ts'
import { paths } from './paths.ts'

/** Only ends a hang. A run takes about a minute. */
const timeoutMs = 900_000

describe.each(Object.keys(paths) as PathName[])('%s: 20 agents on 50 cards, with partitions and SIGKILLs', (path) => {
  async function run(isBlind: boolean): Promise<void> {
    const size = { agents: 20, cards: 50, writesPerPhase: 60, hasSecondRound: true }
    for (const result of await runBoards({ boards: [{ path, isBlind }], seed: firstSeed, ...size }))
      expectVerdict(result)
  }

  test('no acknowledged update is lost', () => run(false), timeoutMs)

  test('with versions switched off, the checker reports losses', () => run(true), timeoutMs)
})
