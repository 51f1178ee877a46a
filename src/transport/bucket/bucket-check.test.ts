import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { buffer } from 'node:stream/consumers'
import { expect, onTestFinished, test } from 'vitest'
import { checkBucket } from './bucket-check.ts'
import { S3Storage } from '../../object-store/s3-storage.ts'
import { BucketStore } from './request-executor.ts'

/** A store in memory. Each object is a minute younger than the one before. */
async function openBucket(): Promise<string> {
  const objects = new Map<string, { readonly body: Buffer; readonly at: string }>()
  const server = createServer((request, response) => {
    void (async () => {
      const { pathname, searchParams } = new URL(request.url ?? '', 'http://localhost')
      const body = await buffer(request)
      const found = objects.get(pathname)
      if (searchParams.has('list-type')) {
        const listed = ([name, { at }]: [string, { at: string }]): string =>
          `<Contents><Key>${name.slice(3)}</Key><LastModified>${at}</LastModified><Size>1</Size></Contents>`
        return response.end([...objects].map(listed).join(''))
      }
      if (request.method === 'PUT') {
        if (found !== undefined) return response.writeHead(412).end()
        objects.set(pathname, { body, at: new Date(60_000 * objects.size).toISOString() })
      } else if (request.method === 'DELETE') objects.delete(pathname)
      return response.writeHead(request.method === 'GET' && found === undefined ? 404 : 200).end(found?.body)
    })()
  })
  await new Promise<void>((resolve) => server.listen(0, '127.0.0.1', resolve))
  onTestFinished(() => void server.close())
  return `http://127.0.0.1:${(server.address() as AddressInfo).port}/b`
}

test('a member learns that it needs a new fleet key, and for how long it still needs the old one', async () => {
  const bucket = { url: await openBucket(), region: 'r', keys: () => ({ id: 'id', secret: 'secret' }) }
  const options = { name: 's3://b', storage: new S3Storage(bucket, '') }
  const [old, fresh] = [5, 6].map((byte) => new Uint8Array(32).fill(byte)) as [Uint8Array, Uint8Array]
  const store = (at: number, key: Uint8Array) =>
    new BucketStore({ ...options, fleetKeys: [key] }).execute({
      method: 'create',
      name: `12345678/log/00000000${at}`,
      bytes: new Uint8Array(1),
    })
  const found = async (...fleetKeys: Uint8Array[]) =>
    (await checkBucket({ ...options, fleetKeys })).find(({ check }) => check === 'fleet key')
  expect(await found(old)).toMatchObject({ status: 'ok', message: 'nothing is stored yet' })
  await store(1, old)
  expect(await found(old)).toMatchObject({ status: 'ok', message: 'decrypts the stored objects' })
  await store(2, fresh)
  expect(await found(old)).toMatchObject({ status: 'failed', message: expect.stringContaining('new key') as string })
  expect(await found(fresh, old)).toMatchObject({ message: 'the old key is still needed: keep it' })
  expect(await found()).toBeUndefined()
})
