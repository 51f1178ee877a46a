import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { expect, onTestFinished, test } from 'vitest'
import { S3Storage } from '../../object-store/s3-storage.ts'
import { BucketStore } from './request-executor.ts'

/** A store whose server answers each request with this. */
async function storeWith(body: string | Uint8Array): Promise<{ store: BucketStore; storage: S3Storage }> {
  const server = createServer((_, response) => response.end(body))
  await new Promise<void>((resolve) => server.listen(0, '127.0.0.1', resolve))
  onTestFinished(() => void server.close())
  const url = `http://127.0.0.1:${(server.address() as AddressInfo).port}/b`
  const bucket = { url, region: 'r', keys: () => ({ id: 'id', secret: 'secret' }) }
  const storage = new S3Storage(bucket, '')
  return { store: new BucketStore({ name: 's3://b', storage, fleetKeys: [] }), storage }
}

test('an object that is too large counts as foreign, so that members continue after it', async () => {
  const { store } = await storeWith(new Uint8Array(17_000_000))
  expect(await store.execute({ method: 'get', name: 'log/000000001' })).toMatchObject({ kind: 'sealed' })
})

test('a listing that claims to have more, and has none, ends', async () => {
  const { store, storage } = await storeWith('<IsTruncated>true</IsTruncated>')
  const execute = await store.execute({ method: 'list', prefix: '', after: '', isShort: false })
  expect([execute, storage.requests]).toEqual([{ kind: 'listed', objects: [] }, 1])
})
