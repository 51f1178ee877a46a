/**
 * Checks whether a bucket can serve as a transport: conditional creates must succeed only once, and the credentials
 * must have all required permissions.
 */
import { randomBytes } from 'node:crypto'
import { SkeinError } from '../../base/errors.ts'
import type { BucketResponse, BucketRequest } from './peer/requests.ts'
import { BucketStore, type BucketStoreOptions } from './request-executor.ts'

interface BucketFinding {
  readonly check: string
  readonly status: 'ok' | 'warning' | 'failed'
  readonly message: string
}

const rounds = 5
const writers = 8

export async function checkBucket(options: BucketStoreOptions): Promise<readonly BucketFinding[]> {
  const store = new BucketStore(options)
  const send = async (request: BucketRequest): Promise<BucketResponse> => {
    const response = await store.execute(request)
    if (response.kind === 'failed') throw response.error
    return response
  }
  const findings: BucketFinding[] = []
  const folder = `check/${randomBytes(8).toString('hex')}`
  const names = Array.from({ length: rounds }, (_, at) => `${folder}/${at}`)
  const step = async (check: string, run: () => Promise<string>): Promise<void> => {
    try {
      findings.push({ check, status: 'ok', message: await run() })
    } catch (error) {
      if (!(error instanceof SkeinError)) throw error
      findings.push({ check, status: 'failed', message: error.message })
    }
  }
  await step('writing', async () => {
    const startedMs = performance.now()
    for (const name of names) {
      const tries = Array.from({ length: writers }, () => send({ method: 'create', name, bytes: new Uint8Array(1) }))
      const created = (await Promise.all(tries)).filter(({ kind }) => kind === 'created').length
      if (created > 1)
        throw new SkeinError('bucket_unsupported', `${created} of ${writers} writers created the same object`)
    }
    return `creates each object once, in ${Math.round((performance.now() - startedMs) / rounds)} ms`
  })
  await step('reading', async () => {
    const startedMs = performance.now()
    for (const name of names) await send({ method: 'get', name })
    return `takes ${Math.round((performance.now() - startedMs) / rounds)} ms`
  })
  await step('listing', async () => {
    await send({ method: 'list', prefix: folder, after: '', isShort: true })
    return 'is allowed'
  })
  await step('deleting', async () => {
    for (const name of names) await send({ method: 'delete', name })
    return 'is allowed. Only hosts need it'
  })
  const { fleetKeys } = options
  if (fleetKeys.length > 0) {
    await step('fleet key', async () => {
      const listed = await send({ method: 'list', prefix: '', after: '', isShort: false })
      const stored = listed.kind === 'listed' ? listed.objects.filter(({ name }) => /^\d{8}\//.test(name)) : []
      const [oldest, newest] = [Math.min, Math.max].map((pick) => {
        const atMs = pick(...stored.map((object) => object.atMs))
        return stored.find((object) => object.atMs === atMs)?.name
      })
      if (oldest === undefined || newest === undefined) return 'nothing is stored yet'
      if ((await send({ method: 'get', name: newest })).kind === 'sealed') {
        const reason = `it does not decrypt ${newest}. If the fleet has a new key, give it to this member too`
        throw new SkeinError('bucket_foreign', reason)
      }
      const inUse = await new BucketStore({ ...options, fleetKeys: fleetKeys.slice(0, 1) }).execute({
        method: 'get',
        name: oldest,
      })
      return inUse.kind === 'sealed' ? 'the old key is still needed: keep it' : 'decrypts the stored objects'
    })
  }
  if ((await options.storage.keepsVersions?.().catch(() => false)) === true) {
    const message =
      'old versions of deleted objects are retained: purged values need a lifecycle rule that deletes them'
    findings.push({ check: 'versions', status: 'warning', message })
  }
  return findings
}
