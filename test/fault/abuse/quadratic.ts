/** One agent sends inputs for which the obvious algorithm takes quadratic time. Each once blocked a node for seconds. */
import { entryOf, memoryRecord } from '../../../packages/memory/storage-layout.ts'
import { authorsEntry } from '../../../packages/memory/trusted-authors.ts'

type Request = readonly [path: string, body: object]

const timeoutMs = 100_000

const times = <T>(length: number, make: (at: number) => T): T[] => Array.from({ length }, (_, at) => make(at))
const write = (space: string, key: string, operation: object): Request => [
  `/v1/spaces/${space}/entries/${encodeURIComponent(key)}/ops`,
  operation,
]
const remember = (space: string, texts: readonly string[]): Request => [
  `/v1/memory/${space}`,
  { memories: texts.map((text) => ({ about: 'a', text })) },
]
const search = (space: string, query: string): Request => [`/v1/memory/${space}/search`, { query, limit: 1_000 }]
const callTool = (name: string, input: object): Request => [
  '/mcp?tools=memory,work',
  { jsonrpc: '2.0', id: 1, method: 'tools/call', params: { name, arguments: input } },
]

const inputs: Readonly<Record<string, () => Generator<Request>>> = {
  *unsortedAccents() {
    yield remember('accents', ['\u0301\u0316'.repeat(40_000), '\u{16d68}'.repeat(60_000)])
    yield search('accents', '\u0301\u0316'.repeat(16_000))
  },
  *passageThatAlmostMatches() {
    const run = 'a'.repeat(50_000)
    const key = crypto.randomUUID()
    yield write('hoard', key, { type: 'text', op: 'insert', at: 0, text: run.repeat(4) })
    yield write('hoard', key, { type: 'text', op: 'replace', find: `${run}b${run}`, text: 'c' })
  },
  *longNameWithManyFacts() {
    const entityName = '/'.repeat(100_000)
    yield callTool('add_observations', { observations: [{ entityName, contents: times(10_000, String) }] })
    yield callTool('delete_observations', { deletions: [{ entityName, observations: times(100, String) }] })
  },
  *internationalHostNames() {
    const uri = `http://${times(5_400, (at) => String.fromCodePoint(0x4e00 + at)).join('')}`
    yield ['/mcp', times(40, (id) => ({ jsonrpc: '2.0', id, method: 'resources/read', params: { uri } }))]
  },
  *subjectOfManyWords() {
    const about = 'ab '.repeat(4_000)
    const fields = memoryRecord({ about, key: 'k', value: { text: `${'a'.repeat(100_000)}b` } })
    yield write('subjects', entryOf(about, 'k'), { type: 'record', op: 'set', fields })
    yield search('subjects', 'a')
  },
  *authorsOfManyWords() {
    const fields = Object.fromEntries(times(100, (at) => [`${'q '.repeat(490)}${at}`, []]))
    yield write('authors', authorsEntry, { type: 'record', op: 'set', fields })
    yield remember(
      'authors',
      times(300, (at) => `q ${at}`),
    )
    yield search('authors', 'q')
  },
  *nestedTaskId() {
    yield callTool('add_task', { space: 'hoard', task: 'skein:timer/'.repeat(30_000), input: 1 })
  },
  *unsetBeforeRemovedFields() {
    const [removed, kept] = ['a'.repeat(10), 'z'.repeat(20)]
    const fields = { [removed]: Object.fromEntries(times(3_000, (at) => [at, 1])), [kept]: { z: 1 } }
    yield write('hoard', 'wide', { type: 'record', op: 'set', fields })
    const paths = [...times(5_000, () => removed), ...times(300, String)]
    yield write('hoard', 'wide', { type: 'record', op: 'unset', paths })
  },
  *manyLongResults() {
    const fact = (number: number): string => 'q '.repeat(1_000) + times(1_500, (at) => `${number}w${at}`).join(' ')
    for (let batch = 0; batch < 40; batch++)
      yield remember(
        'results',
        times(10, (at) => fact(10 * batch + at)),
      )
    yield search('results', 'q')
  },
}

export async function quadratic(url: string, token: string, forMs: number): Promise<void> {
  const headers = {
    authorization: `Bearer ${token}`,
    accept: 'application/json, text/event-stream',
    'content-type': 'application/json',
  }
  const untilMs = performance.now() + forMs
  while (performance.now() < untilMs) {
    for (const requests of Object.values(inputs)) {
      for (const [path, body] of requests()) {
        const signal = AbortSignal.timeout(timeoutMs)
        const response = await fetch(url + path, { method: 'POST', headers, body: JSON.stringify(body), signal })
        await response.text()
      }
    }
  }
}
