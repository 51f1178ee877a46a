/**
 * A provider as a process of its own, which is killed too. Its state is in a file. Each line of its book is a change, with the idempotency key
 * of the caller.
 */
import { appendFileSync, existsSync, readFileSync, renameSync, writeFileSync } from 'node:fs'
import { createServer, type IncomingMessage } from 'node:http'
import type { AddressInfo } from 'node:net'
import type { Fields, Found } from '../../../packages/world/index.ts'
import type { Entry, Fault, ProviderOrder } from './orders.ts'

const [stateFile = '', bookFile = '', port = '0'] = process.argv.slice(2)
const things = new Map<string, Found>(
  existsSync(stateFile) ? (JSON.parse(readFileSync(stateFile, 'utf8')) as [string, Found][]) : [],
)
let fault: Fault | undefined

function change(entry: Entry, thing: Found | undefined): void {
  if (thing === undefined) things.delete(entry.id)
  else things.set(entry.id, thing)
  appendFileSync(bookFile, `${JSON.stringify(entry)}\n`)
  writeFileSync(`${stateFile}.new`, JSON.stringify([...things]))
  renameSync(`${stateFile}.new`, stateFile)
}

function act(
  method: string,
  id: string,
  key: string,
  body: { readonly of?: string; readonly fields?: Fields },
): unknown {
  const before = things.get(id)
  const { of = '', fields = {} } = body
  if (method === 'POST') {
    const known = things.get(`t-${key}`)
    const made = known ?? { id: `t-${key}`, of, fields }
    if (known === undefined) change({ op: 'create', id: made.id, key }, made)
    return made
  }
  if (before === undefined) return null
  if (method === 'DELETE') change({ op: 'remove', id, key }, undefined)
  else change({ op: 'update', id, key }, { ...before, fields: { ...before.fields, ...fields } })
  return things.get(id) ?? null
}

async function bodyOf(request: IncomingMessage): Promise<Parameters<typeof act>[3]> {
  let text = ''
  for await (const part of request.setEncoding('utf8')) text += part as string
  return text === '' ? {} : (JSON.parse(text) as Parameters<typeof act>[3])
}

const server = createServer((request, response) => {
  void (async () => {
    const body = await bodyOf(request)
    const { method = 'GET', headers, url = '' } = request
    if (fault === 'broken') return void response.writeHead(500).end()
    if (method === 'GET') {
      const all = [...things.values()]
      if (fault === 'empty') return void response.end('[]')
      // An answer that is cut off is no JSON.
      return void response.end(JSON.stringify(all).slice(0, fault === 'partial' ? all.length * 9 : undefined))
    }
    const answer = act(method, decodeURIComponent(url.slice(1)), String(headers['idempotency-key']), body)
    if (fault === 'mute') return void request.socket.destroy()
    response.end(JSON.stringify(answer))
  })().catch(() => response.destroy())
})

process.on('message', (order: ProviderOrder) => {
  if (order.kind === 'fault') ({ fault } = order)
  else change({ op: 'by hand', id: order.thing.id }, order.thing)
})
server.listen(Number(port), '127.0.0.1', () => process.send?.((server.address() as AddressInfo).port))
