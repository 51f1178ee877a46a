/**
 * A provider that runs in its own process, so that it can be killed too. Its state is in a file. Its log has one line
 * per change, with the caller's idempotency key.
 */
import { appendFileSync, existsSync, readFileSync, renameSync, writeFileSync } from 'node:fs'
import { createServer, type IncomingMessage } from 'node:http'
import type { AddressInfo } from 'node:net'
import type { Fields, ObservedResource } from '../../../packages/worker/index.ts'
import type { Entry, Fault, ProviderCommand } from './messages.ts'

const [stateFile = '', logFile = '', port = '0'] = process.argv.slice(2)
const resources = new Map<string, ObservedResource>(
  existsSync(stateFile) ? (JSON.parse(readFileSync(stateFile, 'utf8')) as [string, ObservedResource][]) : [],
)
let fault: Fault | undefined

function change(entry: Entry, resource: ObservedResource | undefined): void {
  if (resource === undefined) resources.delete(entry.id)
  else resources.set(entry.id, resource)
  appendFileSync(logFile, `${JSON.stringify(entry)}\n`)
  writeFileSync(`${stateFile}.new`, JSON.stringify([...resources]))
  renameSync(`${stateFile}.new`, stateFile)
}

function act(
  method: string,
  id: string,
  key: string,
  body: { readonly desiredId?: string; readonly fields?: Fields },
): unknown {
  const before = resources.get(id)
  const { desiredId = '', fields = {} } = body
  if (method === 'POST') {
    const known = resources.get(`t-${key}`)
    const created = known ?? { id: `t-${key}`, desiredId, fields }
    if (known === undefined) change({ op: 'create', id: created.id, key }, created)
    return created
  }
  if (before === undefined) return null
  if (method === 'DELETE') change({ op: 'remove', id, key }, undefined)
  else change({ op: 'update', id, key }, { ...before, fields: { ...before.fields, ...fields } })
  return resources.get(id) ?? null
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
      const all = [...resources.values()]
      if (fault === 'empty') return void response.end('[]')
      // A truncated response is not valid JSON.
      return void response.end(JSON.stringify(all).slice(0, fault === 'partial' ? all.length * 9 : undefined))
    }
    const answer = act(method, decodeURIComponent(url.slice(1)), String(headers['idempotency-key']), body)
    if (fault === 'mute') return void request.socket.destroy()
    response.end(JSON.stringify(answer))
  })().catch(() => response.destroy())
})

process.on('message', (command: ProviderCommand) => {
  if (command.kind === 'fault') ({ fault } = command)
  else change({ op: 'by hand', id: command.resource.id }, command.resource)
})
server.listen(Number(port), '127.0.0.1', () => process.send?.((server.address() as AddressInfo).port))
