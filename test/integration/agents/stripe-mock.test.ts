// @module-tag nightly
/**
 * Validates the requests of provisioning against Stripe's own mock, which knows every parameter of the API. Install it
 * with `go install github.com/stripe/stripe-mock@latest`.
 */
import { execFileSync, spawn } from 'node:child_process'
import { once } from 'node:events'
import { delimiter, join } from 'node:path'
import { homedir } from 'node:os'
import { expect, test, vi } from 'vitest'
import { freePort } from '../../cluster/ports.ts'
import { welcomed, openShop } from '../../support/provisioning.test-kit.ts'
import { soon } from '../../support/controller.test-kit.ts'

const PATH = [process.env['PATH'], join(homedir(), 'go/bin')].join(delimiter)
function isInstalled(): boolean {
  try {
    execFileSync('stripe-mock', ['-version'], { env: { PATH }, stdio: 'ignore' })
    return true
  } catch {
    return false
  }
}

test.skipIf(!isInstalled())(
  'every request for a purchase, a duplicate purchase and a listing is valid for Stripe',
  async () => {
    await using shop = await openShop()
    const calls = new Map<string, readonly [path: string, init: RequestInit | undefined]>()
    const send = globalThis.fetch
    using _spy = vi.spyOn(globalThis, 'fetch').mockImplementation((to, init) => {
      const url = new URL(to instanceof Request ? to.url : to)
      const path = url.pathname + url.search
      const { signal: _signal, ...rest } = init ?? {}
      // One request of each kind is enough.
      const kind = `${init?.method} ${path.replaceAll(/_\w{10,}|=\d+/g, '')}`
      if (url.origin === shop.stripe.url && url.pathname.startsWith('/v1/')) calls.set(kind, [path, rest])
      return send(to, init)
    })
    shop.plan()
    await shop.start({ refundKey: { secret: 'write' } })
    await shop.buy('ada@shop.example')
    await shop.buy('ada@shop.example')
    await welcomed(shop, 'ada@shop.example')
    const escalated = async (): Promise<readonly string[]> =>
      (await shop.space.tasks.list({ state: 'escalated' })).tasks.map(({ id }) => id)
    await expect.poll(escalated, soon).toHaveLength(1)
    await shop.space.tasks.decide((await escalated())[0] ?? '', 'pay back the second')
    await expect.poll(() => shop.stripe.state.refunds.length, soon).toBe(1)

    const port = await freePort()
    const mock = spawn('stripe-mock', ['-http-port', `${port}`], { env: { PATH }, stdio: ['ignore', 'pipe', 'ignore'] })
    try {
      await once(mock.stdout, 'data')
      const url = `http://127.0.0.1:${port}`
      await expect
        .poll(
          () =>
            send(url).then(
              () => true,
              () => false,
            ),
          soon,
        )
        .toBe(true)
      expect(calls.size).toBeGreaterThan(8)
      for (const [path, init] of calls.values()) {
        const headers = { ...(init?.headers as object), authorization: 'Bearer sk_test_123' }
        const response = await send(url + path, { ...init, headers })
        expect([path, response.status, response.ok ? '' : await response.text()]).toEqual([path, 200, ''])
      }
      const unknown = await send(`${url}/v1/subscriptions?colour=red`, {
        headers: { authorization: 'Bearer sk_test_123' },
      })
      expect(unknown.status).toBe(400)
    } finally {
      mock.kill()
    }
  },
)
