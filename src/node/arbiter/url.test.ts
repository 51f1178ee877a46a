/** Arbiter addresses and credentials. */
import { mkdtemp, rm, writeFile } from 'node:fs/promises'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { expect, onTestFinished, test } from 'vitest'
import { openExternalArbiter, parseArbiterUrl } from './url.ts'

test('[AR8] an address is displayed without its password', () => {
  expect(parseArbiterUrl('s3://acme-skein/prod/').name).toBe('s3://acme-skein/prod')
  expect(parseArbiterUrl('postgres://skein:secret@db:5433/skein?password=secret').name).toBe(
    'postgres://skein@db:5433/skein',
  )
  expect(parseArbiterUrl('node:00000000000000aa').name).toBe('node:00000000000000aa')
})

test.each(['', 'redis://db', 's3://B', 's3://acme/a b', 'node:office-1', 'skein:secret@db', 'https://x:secret@db'])(
  '"%s" is rejected without being quoted',
  (address) => {
    expect(() => parseArbiterUrl(address)).toThrow(/s3:\/\/BUCKET|followed by a node id/)
    expect(() => parseArbiterUrl(address)).not.toThrow('secret')
  },
)

test('the credentials of a bucket are reread for each request', async () => {
  const dir = await mkdtemp(join(tmpdir(), 'skein-keys-'))
  const seen: unknown[] = []
  const server = createServer(({ headers }, response) => {
    seen.push([/Credential=(\w+)/.exec(headers.authorization ?? '')?.[1], headers['x-amz-security-token']])
    response.writeHead(404).end('<Error><Code>NoSuchKey</Code></Error>')
  })
  await new Promise<void>((resolve) => server.listen(0, '127.0.0.1', resolve))
  onTestFinished(async () => {
    server.closeAllConnections()
    server.close()
    await rm(dir, { recursive: true, force: true })
  })
  const location = parseArbiterUrl('s3://acme-skein')
  if (location.kind === 'node') throw new Error('it is a bucket')
  const keyFile = join(dir, 'keys')
  const environment = { AWS_ENDPOINT_URL: `http://127.0.0.1:${(server.address() as AddressInfo).port}` }
  const arbiter = await openExternalArbiter(location, { environment, keyFile })
  for (const name of ['first', 'second']) {
    await writeFile(
      keyFile,
      `# renewed\nAWS_ACCESS_KEY_ID=${name}\nexport AWS_SECRET_ACCESS_KEY="s"\nAWS_SESSION_TOKEN=of-${name}\n`,
    )
    expect(await arbiter.read('claim/1')).toBeUndefined()
  }
  expect(seen).toEqual([
    ['first', 'of-first'],
    ['second', 'of-second'],
  ])
})
