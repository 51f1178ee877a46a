/** A short part of `npm run test:suite -- memory-clients`, without faults and without the doors that need minutes. */
import { expect, test } from 'vitest'
import { claude, http, javascript, langgraph, mcp } from './clients.ts'
import { trial } from './trial.ts'

test('every door finds the facts that were written, corrected and removed through the others', async () => {
  const doors = [javascript, http, langgraph, mcp, claude]
  expect(await trial({ doors, facts: [12, 12, 12, 12, 12], faults: false, seed: 1, say: () => undefined })).toEqual([])
})
