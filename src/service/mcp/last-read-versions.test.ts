import { expect, test } from 'vitest'
import { SkeinError } from '../../base/errors.ts'
import { limits } from '../../base/limits.ts'
import { ReadVersions, TrackedCall } from './last-read-versions.ts'
import type { ToolInput } from './tool.ts'

const entry = { space: 's', key: 'k' }

/** Responds to a read with `read`, and to a write with its own arguments. */
function callOf(versions: ReadVersions, read: () => unknown, session?: string): TrackedCall {
  const call = async (operation: string, args: ToolInput): Promise<unknown> => {
    if (args['basedOn'] === 'of a deleted space') throw new SkeinError('replica_behind', 'replica_behind')
    return operation === 'get' ? read() : args
  }
  return new TrackedCall(call, { versions, caller: 'caller', session }, 'ada')
}

test('[M37] a read counts once it is delivered, and only for its session', async () => {
  const versions = new ReadVersions()
  const call = callOf(versions, () => ({ version: 'v1' }))
  await call.call('get', entry)
  expect(await call.call('op', entry)).toEqual(entry)
  call.delivered()
  expect(await call.call('op', entry)).toEqual({ ...entry, basedOn: 'v1' })
  expect(await callOf(versions, () => ({}), 'other').call('op', entry)).toEqual(entry)
})

test('[M37] a write to a missing entry, or to a recreated space, is based on the empty version', async () => {
  const missing = callOf(new ReadVersions(), () => Promise.reject(new SkeinError('not_found', 'missing')))
  await expect(missing.call('get', entry)).rejects.toMatchObject({ code: 'not_found' })
  expect(await missing.call('op', entry)).toEqual({ ...entry, basedOn: '' })
  const outdated = callOf(new ReadVersions(), () => ({ version: 'of a deleted space' }))
  await outdated.call('get', entry)
  outdated.delivered()
  expect(await outdated.call('op', entry)).toEqual({ ...entry, basedOn: '' })
})

test('a caller that reads very many entries evicts its own oldest versions, not those of others', () => {
  const versions = new ReadVersions()
  const version = 'v'.repeat(10_000)
  const count = Math.ceil(limits.mcpReadBytes / version.length)
  versions.set('modest', 'k', 'v1')
  for (let at = 0; at <= count; at++) versions.set('greedy', `k${at}`, version)
  expect(versions.get('modest', 'k')).toBe('v1')
  expect(versions.get('greedy', 'k0')).toBeUndefined()
  expect(versions.get('greedy', `k${count}`)).toBe(version)
})
