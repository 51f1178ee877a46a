import { expect, test } from 'vitest'
import { groupNotifications, conflictGroupKey, type NotificationPeriod } from './notification-batching.ts'

function items(from: number, count: number, group: string = 'field order-'): { id: string; group: string }[] {
  return Array.from({ length: count }, (_, at) => ({ id: `${from + at}`, group }))
}

test('[M21] the first few notifications are sent individually, the rest of a group in batches, and none is lost', () => {
  const periods = new Map<string, NotificationPeriod>()
  const few = groupNotifications(items(0, 5), periods, 0)
  expect(few.batches.map((batch) => batch.length)).toEqual([1, 1, 1, 1, 1])
  const batched = groupNotifications(items(5, 2), periods, 1)
  expect(batched.batches.map((batch) => batch.length)).toEqual([2])
  const storm = groupNotifications(items(7, 1000), periods, 2)
  expect(storm).toMatchObject({ batches: [], wakeAt: 60_000 })
  expect(storm.later).toHaveLength(1000)
  const after = groupNotifications([...storm.later, ...items(1007, 1)], periods, 60_000)
  expect(after.batches.map((batch) => batch.length)).toEqual([1001])
  expect(after.later).toEqual([])
})

test('[M21] each group has its own period, which is forgotten when it ends', () => {
  const periods = new Map<string, NotificationPeriod>()
  groupNotifications(items(0, 100), periods, 0)
  expect(groupNotifications(items(100, 1, 'field task-'), periods, 1).batches).toHaveLength(1)
  expect(groupNotifications(items(101, 1), periods, 60_000).batches.map((batch) => batch.length)).toEqual([1])
  expect(groupNotifications([], periods, 200_000).batches).toEqual([])
  expect(periods.size).toBe(0)
})

test('[M21] notifications are grouped by rule and key prefix', () => {
  expect(conflictGroupKey('field', ['order-12'])).toBe('field order-')
  expect(conflictGroupKey('field', ['shop/order-f3a-9'])).toBe('field shop/order-')
  expect(conflictGroupKey('field', ['tenant-7/order-12'])).toBe('field tenant-')
  expect(conflictGroupKey('field', ['stock'])).toBe('field ')
})
