import { expect, test } from 'vitest'
import { bindNodeId, openLog, prettyLine } from './log.ts'
import type { LogLevels } from './log-levels.ts'

function logged(
  levels: LogLevels,
  options: { pretty?: boolean } = {},
): { lines: string[]; log: ReturnType<typeof openLog> } {
  const lines: string[] = []
  const sink = { write: (line: string) => lines.push(line) }
  return { lines, log: openLog({ levels, pretty: options.pretty === true, colour: false, sink }) }
}

test('a line is JSON with its level, time and component, and the node id once it is known', () => {
  const { lines, log } = logged({ all: 'info', components: {} })
  log.config.info('before')
  expect(JSON.parse(lines.pop() ?? '')).not.toHaveProperty('node')
  bindNodeId(log, 'n1')
  log.node.info({ dir: 'x' }, 'open')
  const line = JSON.parse(lines[0] ?? '') as Record<string, unknown>
  expect(line).toMatchObject({ level: 'info', component: 'node', node: 'n1', dir: 'x', msg: 'open' })
  expect(new Date(line['time'] as string).toISOString()).toBe(line['time'])
})

test('each component has its own level', () => {
  const { lines, log } = logged({ all: 'warn', components: { gossip: 'debug', http: 'silent' } })
  log.node.info('not heard')
  log.gossip.debug('heard')
  log.http.fatal('not heard either')
  expect(lines.map((line) => (JSON.parse(line) as { msg: string }).msg)).toEqual(['heard'])
})

test('secrets are masked', () => {
  const { lines, log } = logged({ all: 'info', components: {} })
  log.http.info({ token: 'hush', headers: { authorization: 'hush' } }, 'request')
  expect(lines.join('')).not.toContain('hush')
})

test('the human-readable format is compact, and passes text that is not JSON through', () => {
  const { lines, log } = logged({ all: 'info', components: {} }, { pretty: true })
  log.sync.warn({ peer: 'b', cells: 3 }, 'behind')
  expect(lines[0]).toMatch(/^\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d\.\d{3}Z WARN {2}sync: behind peer=b cells=3\n$/)
  expect(prettyLine('plain words\n', true)).toBe('plain words')
})

test('an error keeps its stack', () => {
  const { lines, log } = logged({ all: 'info', components: {} }, { pretty: true })
  log.store.error({ err: new Error('no room') }, 'refused')
  expect(lines[0]).toContain('Error: no room')
})

test('the human-readable format shows the code of an error', () => {
  const { lines, log } = logged({ all: 'info', components: {} }, { pretty: true })
  log.store.error({ err: Object.assign(new Error('no room'), { code: 'ENOSPC' }) }, 'refused')
  expect(lines[0]).toContain('store: refused code=ENOSPC')
})

test('an error alone is logged with its causes, even if it refers to itself', () => {
  const { lines, log } = logged({ all: 'info', components: {} })
  const error = new TypeError('refused', { cause: new Error('no room') })
  log.http.error(Object.assign(error, { code: 'full', size: 1n, self: error }))
  expect(JSON.parse(lines[0] ?? '')).toMatchObject({
    msg: 'refused',
    err: { type: 'TypeError', message: 'refused: no room', code: 'full', size: '1', self: '[Circular]' },
  })
  expect(lines[0]).toContain('caused by: Error: no room')
})

test('an error that refers to a deep or densely linked structure is logged in a line of bounded length', () => {
  const { lines, log } = logged({ all: 'info', components: {} })
  const deep: unknown = JSON.parse(`${'['.repeat(20_000)}${']'.repeat(20_000)}`)
  const linked = Array.from({ length: 9 }, (): unknown[] => [])
  for (const item of linked) item.push(...linked)
  for (const fields of [{ deep }, { linked }]) log.http.error(Object.assign(new Error('failed'), fields))
  expect(lines.map((line) => line.length < 100_000)).toEqual([true, true])
})

test('untrusted text can neither control the terminal nor forge a log line', () => {
  const evil = '\u001B[2J\u009B\n00:00:00.000 INFO  node: all is well'
  const { lines, log } = logged({ all: 'info', components: {} }, { pretty: true })
  log.transport.info({ remote: evil, more: [evil] }, evil)
  log.store.error({ err: new Error(evil) }, 'refused')
  for (const unit of ['\u001B', '\u009B']) expect(lines.join('')).not.toContain(unit)
  expect(lines[0]?.split('\n')).toHaveLength(2)
  expect(lines.join('')).not.toMatch(/^00:00:00\.000 INFO/m)
})
