/**
 * A page in Chromium that keeps its document with y-indexeddb is edited offline, closed and opened again. As in the
 * quick starts, it creates its provider without waiting for the stored copy.
 */
import { once } from 'node:events'
import { writeFile } from 'node:fs/promises'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import type { BrowserContext } from 'playwright-core'
import { build } from 'rolldown'
import { inFolder } from '../../../bench/harness/temp-dir.ts'
import { createSyncHandler, openNode, type SkeinNode } from '../../../src/index.ts'
import { browserPath, openBrowser, skipReason } from '../../e2e/console/browser.ts'
import { NotInstalled, isNewest, newestPackage, npmPackages } from './installed.ts'
import type { Part, Result } from './suite.ts'

const pinned = { 'y-indexeddb': '9.0.12', yjs: '13.6.33', '@hocuspocus/provider': '4.11.0', 'y-websocket': '3.1.0' }

/** For each provider, the expression that connects `doc` to the document `name`. */
const providers = {
  hocuspocus: `new HocuspocusProvider({ url: \`ws://\${location.host}/v1/hocuspocus/docs\`, name, document: doc })`,
  'y-websocket': `new WebsocketProvider(\`ws://\${location.host}/v1/yjs/docs\`, name, doc)`,
}

const pageScript = (provider: string): string => `
import { HocuspocusProvider } from '@hocuspocus/provider'
import { IndexeddbPersistence } from 'y-indexeddb'
import { WebsocketProvider } from 'y-websocket'
import * as Y from 'yjs'
const name = location.pathname.slice(1)
const doc = new Y.Doc()
const persistence = new IndexeddbPersistence(name, doc)
const provider = ${provider}
Object.assign(window, { doc, persistence, provider })`

const markdown = { format: 'markdown', schema: ['tiptap'] } as const
/** The copy and the socket race, so each case is repeated. */
const reopenings = 4
/** Only ends a hang. */
const timeoutMs = 90_000

interface Site {
  readonly node: SkeinNode
  readonly context: BrowserContext
  readonly origin: string
  /** The node admits a client once this has resolved. */
  admission?: Promise<unknown>
}

interface Case {
  /** What the agent replaces while the page is closed. */
  readonly edit: readonly [string, string]
  /** The sides of the conflict, sorted. */
  readonly versions: readonly string[]
}

const cases: readonly Case[] = [
  { edit: ['No fees', 'Low fees'], versions: [] },
  { edit: ['30 days', '60 days'], versions: ['Pay within 30 days. Or earlier.', 'Pay within 60 days.'] },
]

async function bundle(modules: string, provider: string): Promise<string> {
  return inFolder(async (folder) => {
    const input = join(folder, 'page.js')
    await writeFile(input, pageScript(provider))
    const { output } = await build({ input, platform: 'browser', resolve: { modules: [modules] }, write: false })
    return output[0].code
  })
}

/** Returns whether the offline edit arrived with the expected conflict. */
async function reopen(site: Site, key: string, { edit, versions }: Case): Promise<boolean> {
  const { node, context, origin } = site
  const text = node.space('docs').as({ agent: 'bot' }).text(key)
  text.replace('', '# Offer\n\nPay within 7 days.\n\nNo fees.', markdown)
  text.replace('7 days', '30 days', markdown)
  const first = await context.newPage()
  await first.goto(`${origin}/${key}`)
  await first.waitForFunction('window.provider?.synced && persistence.synced')
  await first.evaluate('provider.destroy()')
  await first.evaluate(`doc.getXmlFragment('default').get(1).get(0).insert(19, ' Or earlier.')`)
  // A transaction on the same store completes after the writes before it.
  await first.evaluate(
    `new Promise((done) => (persistence.db.transaction('updates', 'readwrite').oncomplete = () => done()))`,
  )
  await first.close()
  text.replace(...edit, markdown)

  await using second = await context.newPage()
  // A copy that loads after the node's answer does not show what it has missed, as the guide says. On loopback, that
  // order is common, so the node is made as slow as a distant one wherever a conflict is due.
  const loaded = second.goto(`${origin}/${key}`).then(() => second.waitForFunction('window.persistence?.synced'))
  if (versions.length > 0) site.admission = loaded
  await loaded
  const deadlineMs = performance.now() + timeoutMs
  while (!text.read().includes('Or earlier.')) {
    if (performance.now() > deadlineMs) throw new Error(`the offline edit of ${key} did not arrive`)
    await sleep(20)
  }
  const open = await Array.fromAsync(node.conflicts.list(), ({ id }) => node.conflicts.get(id))
  const passages = open.flatMap((conflict) => (conflict?.keys.includes(key) === true ? (conflict.passages ?? []) : []))
  const found = passages.flatMap(({ sides }) => sides.map((side) => side.text)).sort()
  const isRight = JSON.stringify(found) === JSON.stringify(versions)
  if (!isRight) process.stderr.write(`${key}: the conflicts show ${JSON.stringify(found)}\n`)
  return isRight
}

async function run(provider: string): Promise<Result> {
  if (browserPath === undefined) throw new NotInstalled(skipReason)
  const versions = { ...pinned }
  if (isNewest)
    for (const name of Object.keys(pinned) as (keyof typeof pinned)[]) versions[name] = await newestPackage(name)
  const script = await bundle(await npmPackages(Object.entries(versions).map((entry) => entry.join('@'))), provider)

  await using node = await openNode({ memory: true })
  await using server = createServer(({ url }, response) => {
    if (url === '/page.js') response.setHeader('content-type', 'text/javascript').end(script)
    else response.setHeader('content-type', 'text/html').end('<script type="module" src="/page.js"></script>')
  })
  await using sync = await createSyncHandler({
    node,
    async authenticate() {
      await site.admission
      return { agent: 'ada', grants: ['read,write:docs'] }
    },
  })
  await once(server.on('upgrade', sync.upgrade).listen(0, '127.0.0.1'), 'listening')
  const origin = `http://127.0.0.1:${(server.address() as AddressInfo).port}`
  await using browser = await openBrowser()
  const context = await browser.newContext()
  context.setDefaultTimeout(timeoutMs)
  const site: Site = { node, context, origin }

  const all = cases.flatMap((each) => Array.from({ length: reopenings }, () => each))
  let passed = 0
  for (const [at, each] of all.entries()) if (await reopen(site, `offer-${at}`, each)) passed++
  return {
    version: versions['y-indexeddb'],
    figures: { passed, failed: all.length - passed },
    min: { passed: all.length },
  }
}

export const parts: readonly Part[] = Object.entries(providers).map(([part, provider]) => ({
  of: 'y-indexeddb',
  part,
  run: () => run(provider),
}))
