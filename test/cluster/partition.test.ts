import { test } from 'vitest'
import { partitionAndKill } from './partition.test-kit.ts'

test('over ws, acknowledged writes survive a partition and a SIGKILL, and every node reports the conflict', () =>
  partitionAndKill('ws'))
