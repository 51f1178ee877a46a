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
import type { BrowserContext, Page } from 'playwright-core'
import { build } from 'rolldown'
import { inFolder } from '../../../bench/harness/temp-dir.ts'
import { createSyncHandler, openNode, type SkeinNode } from '../../../src/index.ts'
import { browserPath, openBrowser, skipReason } from '../../e2e/console/browser.ts'
import { NotInstalled, isNewest, newestPackage, npmPackages } from './installed.ts'
import type { Part, Result } from './suite.ts'

const pinned = { 'y-indexeddb': '9.0.12', yjs: '13.6.33', '@hocuspocus/provider': '4.8.0', 'y-websocket': '3.1.0' }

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
persistence.on('synced', () => (window.isLate = provider.synced))
Object.assign(window, { doc, persistence, provider })`

const markdown = { format: 'markdown', schema: ['tiptap'] } as const
/** The copy and the socket race, so each case is repeated. */
const reopenings = 4
/** Only ends a hang. */
const timeoutMs = 90_000

type Outcome = 'passed' | 'failed' | 'merged after a late load'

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

async function openSynced(context: BrowserContext, url: string): Promise<Page> {
  const page = await context.newPage()
  await page.goto(url)
  await page.waitForFunction('window.provider?.synced && persistence.synced')
  return page
}

/** Throws unless the offline edit arrives. */
async function reopen(
  node: SkeinNode,
  context: BrowserContext,
  origin: string,
  key: string,
  { edit, versions }: Case,
): Promise<Outcome> {
  const text = node.space('docs').as({ agent: 'bot' }).text(key)
  text.replace('', '# Offer\n\nPay within 7 days.\n\nNo fees.', markdown)
  text.replace('7 days', '30 days', markdown)
  const first = await openSynced(context, `${origin}/${key}`)
  await first.evaluate('provider.destroy()')
  await first.evaluate(`doc.getXmlFragment('default').get(1).get(0).insert(19, ' Or earlier.')`)
  // A transaction on the same store completes after the writes before it.
  await first.evaluate(
    `new Promise((done) => (persistence.db.transaction('updates', 'readwrite').oncomplete = () => done()))`,
  )
  await first.close()
  text.replace(...edit, markdown)

  await using second = await openSynced(context, `${origin}/${key}`)
  const deadlineMs = performance.now() + timeoutMs
  while (!text.read().includes('Or earlier.')) {
    if (performance.now() > deadlineMs) throw new Error(`the offline edit of ${key} did not arrive`)
    await sleep(20)
  }
  const open = await Array.fromAsync(node.conflicts.list(), ({ id }) => node.conflicts.get(id))
  const passages = open.flatMap((conflict) => (conflict?.keys.includes(key) === true ? (conflict.passages ?? []) : []))
  const found = passages.flatMap(({ sides }) => sides.map((side) => side.text)).sort()
  if (JSON.stringify(found) === JSON.stringify(versions)) return 'passed'
  // A copy that loads after the sync does not show what it had missed. The guide says so.
  if (found.length === 0 && (await second.evaluate<boolean>('isLate'))) return 'merged after a late load'
  process.stderr.write(`${key}: the conflicts show ${JSON.stringify(found)}\n`)
  return 'failed'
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
    authenticate: () => ({ agent: 'ada', grants: ['read,write:docs'] }),
  })
  await once(server.on('upgrade', sync.upgrade).listen(0, '127.0.0.1'), 'listening')
  const origin = `http://127.0.0.1:${(server.address() as AddressInfo).port}`
  await using browser = await openBrowser()
  const context = await browser.newContext()
  context.setDefaultTimeout(timeoutMs)

  const figures: Record<Outcome, number> = { passed: 0, failed: 0, 'merged after a late load': 0 }
  const all = cases.flatMap((each) => Array.from({ length: reopenings }, () => each))
  for (const [at, each] of all.entries()) figures[await reopen(node, context, origin, `offer-${at}`, each)]++
  return { version: versions['y-indexeddb'], figures, min: { passed: all.length - reopenings } }
}

export const parts: readonly Part[] = Object.entries(providers).map(([part, provider]) => ({
  of: 'y-indexeddb',
  part,
  run: () => run(provider),
}))
