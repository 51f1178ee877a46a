/** TLS of nodes started from the command line: links through an HTTPS proxy, and certificate renewal. */
import { once } from 'node:events'
import { writeFile } from 'node:fs/promises'
import { connect as connectTcp, type AddressInfo } from 'node:net'
import { pipeline } from 'node:stream'
import { setTimeout as sleep } from 'node:timers/promises'
import { connect, createServer } from 'node:tls'
import { expect, onTestFinished, test } from 'vitest'
import { temporaryDir } from '../../test/support/service/http/server.test-kit.ts'
import { authority, certificateOf } from '../../test/support/transport/certificates.test-kit.ts'
import { daemon, skein, type Daemon } from '../../test/support/cli/cli.test-kit.ts'

async function linked({ ready }: Daemon): Promise<string[]> {
  const response = await fetch(`${ready.http}/v1/peers`)
  const { peers } = (await response.json()) as { readonly peers: readonly { node: string; linked: boolean }[] }
  return peers.filter((peer) => peer.linked).map(({ node }) => node)
}

test(
  'a node joins through a proxy that terminates HTTPS, which cannot read the link',
  { tags: 'nightly' },
  async () => {
    await using folder = await temporaryDir()
    const issuer = authority('an ingress')
    const [ca, token] = [folder.path('ca.pem'), folder.path('join.token')]
    await writeFile(ca, issuer.cert)
    await skein(['join-token', 'new', token])
    await using host = await daemon(['--dir', folder.path('host'), '--join-token-file', token])
    await skein(['set', 'orders', 'o-1', 'status=confidential', '--node', host.ready.http])
    const seen: Buffer[] = []
    const proxy = createServer(certificateOf(issuer, 'a proxy'), (near) => {
      const far = connectTcp(Number(new URL(host.ready.listen[0] ?? '').port), '127.0.0.1')
      // Only this direction has no WebSocket mask.
      far.on('data', (bytes: Buffer) => seen.push(bytes))
      pipeline(near, far, near, () => undefined)
    }).listen(0, '127.0.0.1')
    onTestFinished(() => void proxy.close())
    await once(proxy, 'listening')
    const url = `wss://localhost:${(proxy.address() as AddressInfo).port}/skein`
    const flags = (name: string): string[] => ['--dir', folder.path(name), '--join-token-file', token, '--join', url]

    await using distrustful = await daemon(flags('distrustful'))
    await expect.poll(() => distrustful.log()).toContain('certificate')
    expect(await linked(distrustful)).toEqual([])
    await using job = await daemon(flags('job'), { environment: { NODE_EXTRA_CA_CERTS: ca } })
    await expect
      .poll(async () => (await skein(['get', 'orders', 'o-1', '--node', job.ready.http])).out)
      .toContain('confidential')
    expect(Buffer.concat(seen).includes('skein.tunnel')).toBe(true)
    for (const text of ['confidential', 'orders']) expect(Buffer.concat(seen).includes(text)).toBe(false)
  },
)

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
  const files = ['--http-cert', cert, '--http-key', key]
  await using node = await daemon(['--dir', folder.path('data'), ...files])
  await put(cert, next.cert)
  while (!node.log().includes(`${key} is not the private key of ${cert}; the previous certificate stays in use`))
    await sleep(50)
  expect(await shownAt(node.ready.http)).toBe('first')
  const { code, err } = await skein(['config', 'check', ...files])
  expect([code, err]).toEqual([1, expect.stringContaining(`--http-cert: ${key} is not the private key of ${cert}`)])
  await put(key, next.key)
  while ((await shownAt(node.ready.http)) !== 'next') await sleep(50)
})
