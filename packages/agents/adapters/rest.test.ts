/** Tests the REST adapter against a small CRM with paginated contacts whose fields are nested in `properties`. */
import { once } from 'node:events'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { text } from 'node:stream/consumers'
import { test } from 'vitest'
import { adapterSuite } from '../../testing/index.ts'
import { rest } from './rest.ts'

async function crm() {
  const contacts = new Map<string, object>([['0', { mail: 'somebody@else.example' }]])
  let isDown = false
  const server = createServer((request, response) => {
    void (async () => {
      const { pathname, searchParams } = new URL(request.url ?? '', 'http://crm')
      const body = JSON.parse((await text(request)) || '{}') as { properties?: object }
      const reply = (status: number, value?: object): unknown =>
        response.writeHead(status).end(value && JSON.stringify(value))
      const id = pathname.split('/')[2] ?? `${contacts.size}`
      const from = Number(searchParams.get('from'))
      const shown = (id: string): object => ({ id: id, properties: contacts.get(id) })
      if (isDown && from > 0) return reply(503)
      if (request.method === 'GET') {
        const results = [...contacts.keys()].slice(from, from + 2).map(shown)
        return reply(200, { results, next: from + 2 < contacts.size ? `/contacts?from=${from + 2}` : null })
      }
      if (request.method === 'DELETE') return reply(contacts.delete(id) ? 204 : 404)
      contacts.set(id, { ...contacts.get(id), ...body.properties })
      return reply(200, shown(id))
    })()
  }).listen(0, '127.0.0.1')
  await once(server, 'listening')
  const url = `http://127.0.0.1:${(server.address() as AddressInfo).port}/contacts`
  return {
    adapter: rest({ url, tag: 'agent', list: 'results', next: 'next', fields: 'properties' }),
    fields: { mail: 'a@b.example' },
    changes: { mail: 'c@d.example' },
    fail: () => (isDown = true),
    [Symbol.asyncDispose]: async () => void server.close(),
  }
}

for (const { name, run } of adapterSuite(crm)) test(name, run)
