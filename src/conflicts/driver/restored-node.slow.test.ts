import { mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { expect, onTestFinished, test } from 'vitest'
import { backup, restore } from '../../open/backup.ts'
import { defineSpace } from '../../open/define-space.ts'
import { openNode } from '../../open/open.ts'

const waitlist = { where: { status: { ne: 'waitlisted' } }, loser: { status: 'waitlisted' } }
const rules = [{ rule: 'overlap', start: 'from', end: 'to', ...waitlist }] as const
const policies = [{ name: 'first come', resolution: 'keep-first', rules: ['overlap'] }] as const

test('[M140] a restored node neither decides nor reports a conflict that has ended since its backup', async () => {
  const dir = await mkdtemp(join(tmpdir(), 'skein-restored-'))
  onTestFinished(() => rm(dir, { recursive: true, force: true }))
  const host = await openNode({ dir: join(dir, 'host'), listen: 'ws://127.0.0.1:0' })
  onTestFinished(() => host.close())
  const [address = ''] = host.status().addresses
  for (const guest of ['ada', 'bob']) await host.space('hotel').record(guest).set({ from: 1, to: 5 })
  // The policy leaves a snoozed conflict alone until the backup has been taken.
  const hotel = host.space('hotel', defineSpace({ rules }))
  const [conflict] = await Array.fromAsync(host.conflicts.list())
  const untilMs = Date.now() + 3_000
  await host.conflicts.snooze(conflict?.id ?? '', { forMs: untilMs - Date.now() })
  host.space('hotel', defineSpace({ version: 2, rules, policies }))
  await backup(host, join(dir, 'monday.skein'))
  await hotel.delete('ada')
  await host.close()

  await restore(join(dir, 'monday.skein'), join(dir, 'restored'))
  const told: unknown[] = []
  const conflicts = { targets: [{ name: 'team', notify: (body: unknown) => void told.push(body) }] }
  await using restored = await openNode({ dir: join(dir, 'restored'), join: [address], joinTimeoutMs: 0, conflicts })
  await sleep(Math.max(0, untilMs - Date.now()) + 1_500)
  await using returned = await openNode({ dir: join(dir, 'host'), listen: address })
  await restored.synced({ timeoutMs: 60_000 })
  expect([returned.space('hotel').record('bob').get().value, told]).toEqual([{ from: 1, to: 5 }, []])
})
