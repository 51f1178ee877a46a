/** TLS of nodes started from the command line: mutual TLS between peers, and certificate renewal. */
import { once } from 'node:events'
import { mkdtemp, rm, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { connect } from 'node:tls'
import { expect, test } from 'vitest'
import { temporaryDir } from '../../test/support/service/http/server.test-kit.ts'
import { authority, certificateOf } from '../../test/support/transport/certificates.test-kit.ts'
import { daemon, skein, type Daemon } from '../../test/support/cli/cli.test-kit.ts'

async function linked({ ready }: Daemon): Promise<string[]> {
  const response = await fetch(`${ready.http}/v1/peers`)
  const { peers } = (await response.json()) as { readonly peers: readonly { node: string; linked: boolean }[] }
  return peers.filter((peer) => peer.linked).map(({ node }) => node)
}

test('two nodes with certificates connect over mutual TLS, and one without is rejected', async () => {
  const dir = await mkdtemp(join(tmpdir(), 'skein-tls-'))
  try {
    const issuer = authority('a fleet')
    const ca = join(dir, 'ca.pem')
    await writeFile(ca, issuer.cert)
    const start = async (name: string, ...words: string[]): Promise<Daemon> => {
      const { cert, key } = certificateOf(issuer, name)
      const files = [join(dir, `${name}.pem`), join(dir, `${name}.key`)] as const
      await writeFile(files[0], cert)
      await writeFile(files[1], key, { mode: 0o600 })
      const own = ['--dir', join(dir, name), '--tls-ca', ca, '--tls-cert', files[0], '--tls-key', files[1]]
      return daemon([...own, '--tls-mutual', 'on', ...words])
    }
    await using one = await start('one')
    const [address = ''] = one.ready.listen
    expect(address).toMatch(/^wss:/)
    await using two = await start('two', '--join', address)
    await using uncertified = await daemon(['--dir', join(dir, 'stranger'), '--tls-ca', ca, '--join', address])
    while ((await linked(two)).length === 0);
    // The event loop must turn, or the log never arrives.
    while (!uncertified.log().includes('the peer rejected the connection')) await sleep(20)
    expect([await linked(one), await linked(uncertified)]).toEqual([[two.ready.node], []])
  } finally {
    await rm(dir, { recursive: true, force: true })
  }
})

/** Returns the common name of the certificate presented at an address. */
async function shownAt(address: string): Promise<string | undefined> {
  const { hostname: host, port } = new URL(address)
  const socket = connect({ host, port: Number(port), rejectUnauthorized: false })
  await once(socket, 'secureConnect')
  const { subject } = socket.getPeerCertificate()
  socket.destroy()
  return subject.CN as string
}

test('a renewed certificate is used without a restart, once its key has been replaced too', async () => {
  await using folder = await temporaryDir()
  const issuer = authority('a fleet')
  const [cert, key] = [folder.path('node.pem'), folder.path('node.key')]
  const put = (path: string, text: string): Promise<void> => writeFile(path, text, { mode: 0o600 })
  const [first, next] = [certificateOf(issuer, 'first'), certificateOf(issuer, 'next')]
  await Promise.all([put(cert, first.cert), put(key, first.key)])
  const files = ['--tls-cert', cert, '--tls-key', key, '--http-cert', cert, '--http-key', key]
  await using node = await daemon(['--dir', folder.path('data'), ...files])
  const ports = [node.ready.listen[0] ?? '', node.ready.http]
  await put(cert, next.cert)
  while (!node.log().includes(`${key} is not the private key of ${cert}; the previous certificate stays in use`))
    await sleep(50)
  expect(await Promise.all(ports.map(shownAt))).toEqual(['first', 'first'])
  const { code, err } = await skein(['config', 'check', ...files])
  expect([code, err]).toEqual([1, expect.stringContaining(`--http-cert: ${key} is not the private key of ${cert}`)])
  await put(key, next.key)
  while ((await Promise.all(ports.map(shownAt))).join() !== 'next,next') await sleep(50)
})
