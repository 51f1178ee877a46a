// @module-tag nightly
import { test } from 'vitest'
import { partitionAndKill } from './partition.test-kit.ts'

test('over libp2p, acknowledged writes survive a partition and a SIGKILL, and every node reports the conflict', () =>
  partitionAndKill('libp2p'))
