/** Customers who talk to their agents: the proxy with the public address, a purchase in a browser, and many conversations at once. */
import { once } from 'node:events'
import { createServer, type IncomingMessage, type ServerResponse } from 'node:http'
import type { AddressInfo } from 'node:net'
import { buffer } from 'node:stream/consumers'
import { setTimeout as sleep } from 'node:timers/promises'
import { openBrowser } from '../console/browser.ts'

interface Proxy {
  readonly url: string
  /** The ports of the hosts, the first choice first. */
  ports: readonly number[]
}

/** Asks the next host if one takes no connection, as such proxies do. A request that breaks off is a matter of the page. */
export async function openProxy(): Promise<Proxy> {
  const server = createServer((request, response) => void pass(request, response))
  const pass = async (request: IncomingMessage, response: ServerResponse): Promise<unknown> => {
    const { method = '', url = '', headers } = request
    const body = method === 'POST' ? { body: await buffer(request) } : {}
    for (const port of proxy.ports) {
      const to = `http://127.0.0.1:${port}${url}`
      const given = { method, headers: { authorization: headers.authorization ?? '' }, ...body }
      const answer = await fetch(to, given).catch((error: Error) => error)
      if (answer instanceof Response) {
        const names = ['content-type', 'content-security-policy']
        const kept = names.flatMap((name) => [name, answer.headers.get(name) ?? ''])
        return response.writeHead(answer.status, kept).end(await answer.text().catch(() => ''))
      }
      if ((answer.cause as NodeJS.ErrnoException | undefined)?.code !== 'ECONNREFUSED') break
    }
    return response.writeHead(502).end()
  }
  server.listen(0, '127.0.0.1')
  await once(server, 'listening')
  const proxy: Proxy = { url: `http://127.0.0.1:${(server.address() as AddressInfo).port}`, ports: [] }
  return proxy
}

interface Purchase {
  /** The page where the customer pays. */
  readonly buy: string
  /** Resolves with the link in the greeting of this customer. */
  readonly linkFor: (name: string) => Promise<string>
  /** Keeps the agent from answering. */
  readonly hold: (agent: string) => void
  readonly goOn: (agent: string) => void
  /** Kills the node on which the agent does not run. */
  readonly kill: (agent: string) => Promise<void>
}

const question = '<b>What</b> can you do?'

/** Returns the seconds from the payment to the greeting, and to the first answer. */
export async function talkInBrowser({ buy, linkFor, hold, goOn, kill }: Purchase): Promise<readonly [number, number]> {
  const browser = await openBrowser()
  try {
    const phone = { viewport: { width: 390, height: 844 }, isMobile: true, hasTouch: true }
    const page = await (await browser.newContext(phone)).newPage()
    page.setDefaultTimeout(90_000)
    await page.goto(buy)
    await page.fill('[name=email]', 'pia@shop.example')
    await page.fill('[name=name]', 'Pia')
    const from = performance.now()
    const seconds = (): number => (performance.now() - from) / 1_000
    await page.click('button')
    const link = await linkFor('pia')
    const greetedS = seconds()
    const agent = /#(.*)\./.exec(link)?.[1] ?? ''
    await page.goto(link)
    hold(agent)
    await page.fill('textarea', question)
    await page.click('button')
    await page.locator('.busy').waitFor()
    await kill(agent)
    goOn(agent)
    // The text of the customer is in both, and is no markup in either.
    await page.locator('.answer', { hasText: `has read "${question}"` }).waitFor()
    const answeredS = seconds()
    const [width, bold] = [Number(await page.evaluate('document.body.scrollWidth')), await page.locator('b').count()]
    if (width !== phone.viewport.width || bold !== 0)
      throw new Error(`the page is ${width} wide, with ${bold} bold texts`)
    return [greetedS, answeredS]
  } finally {
    await browser.close()
  }
}

interface Conversation {
  readonly version: string
  readonly messages: readonly { readonly answer?: string }[]
}

/** Each customer writes at the same time, as the page does. Returns the seconds until each has an answer, the fastest first. */
export async function talkAtOnce(links: readonly string[]): Promise<readonly number[]> {
  const from = performance.now()
  const talks = links.map(async (link) => {
    const [page = '', token = ''] = link.split('#')
    const call = async (path: string, more: RequestInit = {}): Promise<Response> => {
      const headers = { authorization: `Bearer ${token}` }
      for (let left = 100; ; left--) {
        const answer = await fetch(`${page}/messages${path}`, { headers, ...more }).catch(() => undefined)
        if (answer?.ok === true) return answer
        if (left === 0) throw new Error(`the chat answers ${answer?.status}`)
        await sleep(500)
      }
    }
    const key = `${Date.now()}-${Buffer.from(crypto.getRandomValues(new Uint8Array(8))).toString('hex')}`
    await call('', { method: 'POST', body: JSON.stringify({ key, text: `I am ${token.split('.')[0]}` }) })
    for (let after = ''; ;) {
      const { version, messages } = (await (await call(`?after=${after}`)).json()) as Conversation
      after = version
      const [{ answer = '' } = {}] = messages
      if (messages.length > 1) throw new Error('a message came twice, or to another customer')
      if (answer.includes(`I am ${token.split('.')[0]}`)) return (performance.now() - from) / 1_000
    }
  })
  return (await Promise.all(talks)).sort((one, other) => one - other)
}
