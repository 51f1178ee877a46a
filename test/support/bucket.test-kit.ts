/** A real S3 server for the tests of a file. */
import { mkdir, mkdtemp, rm } from 'node:fs/promises'
import { createServer, request as send } from 'node:http'
import type { AddressInfo } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterAll, beforeAll, vi } from 'vitest'
import { bucketKeys, s3Server } from '../../bench/tasks/effects/servers.ts'

/** The variables with which nodes and commands find the server. This process has them too. */
export const bucketEnvironment: Record<string, string> = {
  AWS_ACCESS_KEY_ID: bucketKeys.id,
  AWS_SECRET_ACCESS_KEY: bucketKeys.secret,
}

/** Starts the server, with the buckets `skein` and `acme-agents`. */
export async function startBucketServer(): Promise<AsyncDisposable> {
  const dir = await mkdtemp(join(tmpdir(), 'skein-bucket-'))
  const server = await s3Server.start(dir)
  await mkdir(join(dir, 'acme-agents'))
  bucketEnvironment['AWS_ENDPOINT_URL'] = new URL(server.url).origin
  for (const [name, value] of Object.entries(bucketEnvironment)) vi.stubEnv(name, value)
  return {
    async [Symbol.asyncDispose]() {
      await server[Symbol.asyncDispose]()
      await rm(dir, { recursive: true, force: true })
    },
  }
}

/** Starts the server before the tests of a file. Returns why it cannot be used here. */
export function withBucketServer(): string | undefined {
  const missing = s3Server.missing()
  let server: AsyncDisposable | undefined
  beforeAll(async () => {
    if (missing === undefined) server = await startBucketServer()
  })
  afterAll(() => server?.[Symbol.asyncDispose](), 60_000)
  return missing
}

/** A proxy to the server that rejects requests as Amazon does when a session token has expired. */
export async function expiringServer(): Promise<{ url: string; isExpired: boolean } & AsyncDisposable> {
  const server = createServer((request, response) => {
    if (way.isExpired) {
      response.writeHead(400).end('<Error><Code>ExpiredToken</Code></Error>')
      return
    }
    const { method, url, headers } = request
    const onward = send(bucketEnvironment['AWS_ENDPOINT_URL'] + (url ?? ''), { method, headers }, (answer) => {
      response.writeHead(answer.statusCode ?? 500, answer.headers)
      answer.pipe(response)
    })
    onward.on('error', () => response.destroy())
    request.pipe(onward)
  })
  await new Promise<void>((resolve) => server.listen(0, '127.0.0.1', resolve))
  const way = {
    url: `http://127.0.0.1:${(server.address() as AddressInfo).port}`,
    isExpired: false,
    [Symbol.asyncDispose]: async () => {
      server.closeAllConnections()
      await new Promise((resolve) => server.close(resolve))
    },
  }
  return way
}
