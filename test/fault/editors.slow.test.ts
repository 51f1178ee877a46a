// @module-tag nightly
/** Stock Yjs clients at real daemons, through a partition and SIGKILL. No acknowledged key may be lost. */
import { cluster } from '@skein/testing/cluster'
import { expect, test } from 'vitest'
import {
  connectEditor,
  until,
  type EditorOptions,
  type Protocol,
  type StockEditor,
} from '../support/service/yjs-clients.test-kit.ts'

const count = (text: string, character: string): number => text.split(character).length - 1

async function typeAndSave(editor: StockEditor, character: string, times: number): Promise<void> {
  for (let key = 0; key < times; key++) editor.type(character)
  await until(() => expect(editor.isSaved).toBe(true))
}

test('no acknowledged key is lost in a partition, when nodes die with their clients, or when a node is destroyed', async () => {
  await using fleet = await cluster(2, { processes: true })
  const connect = (protocol: Protocol, index: number, options: EditorOptions = {}): StockEditor =>
    connectEditor(protocol, fleet.url(index), { token: fleet.token(index), ...options })
  {
    using ada = connect('yjs', 0)
    using bob = connect('hocuspocus', 1)
    await typeAndSave(ada, '.', 1)
    await until(() => expect(bob.text.toString()).toBe('.'))
    await fleet.partition([0], [1], { mode: 'reset' })
    await Promise.all([typeAndSave(ada, 'a', 100), typeAndSave(bob, 'b', 100)])
    // Each key is now on one disk only, and the clients do not survive to resend it.
    await Promise.all([fleet.kill(0), fleet.kill(1)])
  }
  await Promise.all([fleet.restart(0), fleet.restart(1)])
  using cara = connect('hocuspocus', 0, { wait: 'peers:1' })
  await until(() => expect(count(cara.text.toString(), 'a')).toBe(100))
  await fleet.heal()
  await until(() => expect(count(cara.text.toString(), 'b')).toBe(100))
  const metrics = await fetch(`${fleet.url(0)}/metrics`, { headers: { authorization: `Bearer ${fleet.token(0)}` } })
  expect(await metrics.text()).toMatch(/skein_sync_events_total\{[^}]*endpoint="hocuspocus",event="sync"[^}]*\} 1/)

  await typeAndSave(cara, 'c', 100)
  await fleet.kill(0)
  using dan = connect('yjs', 1)
  await until(() => expect(dan.firstSyncedText).toBeDefined())
  expect(['a', 'b', 'c'].map((character) => count(dan.firstSyncedText ?? '', character))).toEqual([100, 100, 100])

  // Cara types on while her node is down, and then moves to the other.
  cara.unplug()
  cara.type('offline')
  using moved = connect('hocuspocus', 1, { resume: cara })
  await until(() => expect([moved.isSaved, dan.text.toString()]).toEqual([true, cara.text.toString()]))
  expect(dan.text.length).toBe(308)
}, 180_000)
