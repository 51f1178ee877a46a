/**
 * Batches notifications when many conflicts arrive at once. The first few of a group are sent individually. Later ones
 * in the same period are combined by rule and key prefix. No conflict is omitted: a combined notification lists them
 * all.
 */

interface GroupedItem {
  readonly id: string
  readonly group: string
}

/**
 * The start of the current batching period for a group of similar conflicts, and the number of notifications sent in
 * that period.
 */
export interface NotificationPeriod {
  readonly fromMs: number
  readonly sent: number
}

export interface NotificationLimits {
  readonly periodMs: number
  /** Maximum notifications per group and period that are sent individually. */
  readonly maxIndividual: number
}

/** An operator can read about five separate notifications a minute. */
export const defaultNotificationLimits: NotificationLimits = { periodMs: 60_000, maxIndividual: 5 }

/** Returns the key under which similar conflicts are grouped: the rule and the prefix of the first entry key. */
export function conflictGroupKey(rule: string, [key = '']: readonly string[]): string {
  return `${rule} ${keyPrefixOf(key)}`
}

/**
 * The prefix ends at the last separator before the first digit, because digits usually belong to an id. For example,
 * `order/refund-17` has the prefix `order/refund-`.
 */
function keyPrefixOf(key: string): string {
  return /^\D*[-/:._]/.exec(key)?.[0] ?? ''
}

/**
 * Decides which notifications to send now and how to batch them, and updates `periods`. The notifications returned in
 * `later` must wait until `wakeAt`.
 */
export function groupNotifications<Item extends GroupedItem>(
  waiting: readonly Item[],
  periods: Map<string, NotificationPeriod>,
  nowMs: number,
  { periodMs, maxIndividual }: NotificationLimits = defaultNotificationLimits,
): { readonly batches: readonly (readonly Item[])[]; readonly later: readonly Item[]; readonly wakeAt: number } {
  for (const [group, { fromMs }] of periods) if (fromMs + periodMs <= nowMs) periods.delete(group)
  const batches: (readonly Item[])[] = []
  const later: Item[] = []
  let wakeAt = Infinity
  for (const [group, items] of Map.groupBy(waiting, (item) => item.group)) {
    const { fromMs, sent } = periods.get(group) ?? { fromMs: nowMs, sent: 0 }
    if (sent > maxIndividual) {
      // A combined notification for this group was already sent in this period. Further notifications wait until the
      // period ends.
      later.push(...items)
      wakeAt = Math.min(wakeAt, fromMs + periodMs)
      continue
    }
    periods.set(group, { fromMs, sent: sent + items.length })
    if (sent + items.length <= maxIndividual) batches.push(...items.map((item) => [item]))
    else batches.push(items)
  }
  return { batches, later, wakeAt }
}
