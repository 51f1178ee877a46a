/**
 * docs/internals/protocol.md and its vectors must match the code. To regenerate the vectors, run `UPDATE_DOCS=1 npm
 * test -- test/conformance/protocol.test.ts`. frozen-protocol.test.ts checks that the change is compatible.
 */
import { readFile, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { expect, test } from 'vitest'
import { limits } from '../../src/base/limits.ts'
import { wireLimits } from '../../src/base/wire-limits.ts'
import { fromHex } from '../../src/base/encoding/bytes.ts'
import { systemTypes } from '../../src/base/reserved-keys.ts'
import { types } from '../../src/crdt/types/all-types.ts'
import { decodePacket, frameCodecs, protocolVersion } from '../../src/wire/codec.ts'
import { protocolVectors } from './protocol-vectors.ts'
import { localRowKinds, table } from '../../src/replica/rows/row-keys.ts'
import { formatVersion } from '../../src/store/format-version.ts'

const docs = join(import.meta.dirname, '../../docs/internals')

test('[P7] docs/internals/protocol-vectors.json is up to date', async () => {
  const path = join(docs, 'protocol-vectors.json')
  const fresh = protocolVectors()
  if (process.env['UPDATE_DOCS'] === '1') await writeFile(path, fresh)
  expect(await readFile(path, 'utf8')).toBe(fresh)
})

test('the vectors contain every kind of frame, and all of them can be decoded', () => {
  const { packets } = JSON.parse(protocolVectors()) as { packets: { packet: string }[] }
  const kinds = packets.flatMap(({ packet }) => {
    const { frames, fault } = decodePacket(fromHex(packet))
    expect(fault).toBeUndefined()
    return frames.map(({ kind }) => kind)
  })
  expect([...new Set(kinds)].sort()).toEqual(Object.keys(frameCodecs).sort())
})

test('[P7] docs/internals/protocol.md lists each kind and type with its number and its fields', async () => {
  const text = await readFile(join(docs, 'protocol.md'), 'utf8')
  const rows = [...text.matchAll(/^\| (0x[0-9a-f]{2}) \| ([a-z-]+) \| (.+) \|$/gm)].map(
    ([, code = '', kind = '', fields = '']) => [kind, Number(code), fields.split(' · ').length],
  )
  const coded = Object.entries(frameCodecs).map(([kind, { code, fields }]) => [kind, code, fields])
  const byName = ([one]: readonly unknown[], [other]: readonly unknown[]): number =>
    String(one) < String(other) ? -1 : 1
  expect(rows.sort(byName)).toEqual(coded.sort(byName))
  expect(text).toContain(`version ${protocolVersion} of the protocol`)
  const numbered = [...text.matchAll(/^\| (\d+) \| ([a-z]+) \|/gm)].map(([, id, name]) => [Number(id), name])
  expect(numbered).toEqual([
    ...types.map(({ id, name }) => [id, name]),
    ...Object.entries(systemTypes).map(([name, id]) => [id, name]),
  ])
  // The page refers to limits by name, and generated tables have their values.
  for (const [, name = ''] of text.matchAll(/limit `(\w+)`/g))
    expect(Object.keys({ ...limits, ...wireLimits })).toContain(name)
})

test('docs/internals/storage.md lists the format version, each table with its byte, and each kind of local row', async () => {
  const text = await readFile(join(docs, 'storage.md'), 'utf8')
  const rows = [...text.matchAll(/^\| (0x[0-9a-f]{2}) \| (\w+) \|/gm)].map(([, byte, name]) => [name, Number(byte)])
  expect(rows).toEqual(Object.entries(table))
  for (const kind of localRowKinds) expect(text).toContain(`\`${kind}\``)
  expect(text).toContain(`version ${formatVersion} of the format`)
})
