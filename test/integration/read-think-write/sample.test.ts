// @module-tag nightly
/** A short run of five-paths.nightly.test.ts, with all paths on one cluster. */
import { test } from 'vitest'
import { hasPython } from '../../support/python.test-kit.ts'
import { firstSeed } from '../../support/random-runs.ts'
import { expectVerdict, runBoards, type PathName } from './board.ts'
import { paths } from './paths.ts'

test('no path loses an update through a partition and a SIGKILL, but blind writes do', async ({ skip }) => {
  skip(!hasPython, 'the Python of the tests is not installed')
  const names = Object.keys(paths) as PathName[]
  const boards = [...names.map((path) => ({ path, isBlind: false })), { path: 'client', isBlind: true } as const]
  const size = { agents: 6, cards: 4, writesPerPhase: 4, hasSecondRound: false }
  for (const result of await runBoards({ boards, seed: firstSeed, ...size })) expectVerdict(result)
})
