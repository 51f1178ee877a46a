import type { Suite } from '../harness/scenario.ts'
import { keyScenarios } from './keys.ts'
import { storageScenarios } from './storage.ts'

export const editors: Suite = {
  name: 'editors',
  description: 'stock Yjs clients on two nodes, beside two Hocuspocus servers with Redis (needs redis-server)',
  scenarios: [...keyScenarios, ...storageScenarios],
}
