/** A key-value bucket with three replicas. It has no queries, so each agent scans a copy that a watch keeps in its process. */
import type { KV } from '@nats-io/kv'
import { hosts } from '../../coordination/deployment.ts'
import {
  boardSize,
  fillCards,
  queriedCards,
  stepCardPrefix,
  type CardRead,
  type StartSetups,
  type StepAgent,
  type StepCard,
} from '../../step/agent-step.ts'
import { startJetStream } from './nats-compare-and-set.ts'
import { canSyncEachWrite } from './nats-durability.ts'
import { retryWhileStarting } from './program.ts'

interface Copy extends CardRead {
  readonly card: StepCard
}

function copyOf(bucket: KV, entry: Awaited<ReturnType<KV['get']>>): Copy {
  if (entry === null) throw new Error('a card is absent')
  const card = entry.json<StepCard>()
  return {
    card,
    postpone: () => bucket.update(entry.key, JSON.stringify({ ...card, priority: card.priority + 1 }), entry.revision),
  }
}

function firstByPriority(copies: Iterable<Copy>): StepCard[] {
  const first: StepCard[] = []
  for (const { card } of copies) {
    if (card.status !== 'todo' || card.priority >= (first[queriedCards - 1]?.priority ?? Infinity)) continue
    first.push(card)
    first.sort((a, b) => a.priority - b.priority).splice(queriedCards)
  }
  return first
}

export const startNatsSetups: StartSetups = async (stack, dir) => {
  const isSynced = canSyncEachWrite()
  const deployment = stack.use(await startJetStream(dir, isSynced))
  await deployment.settled()
  const plain: StepAgent[] = []
  const tuned: StepAgent[] = []
  for (const host of hosts) {
    const bucket = await deployment.openBucket(stack, host)
    const put: StepAgent['put'] = (key, card) => bucket.put(key, JSON.stringify(card))
    if (host === 0) await fillCards(put)
    const copies = new Map<string, Copy>()
    const watch: Awaited<ReturnType<KV['watch']>> = await retryWhileStarting(() =>
      bucket.watch({ key: `${stepCardPrefix}>` }),
    )
    stack.defer(() => watch.stop())
    void (async () => {
      for await (const entry of watch) copies.set(entry.key, copyOf(bucket, entry))
    })()
    await retryWhileStarting(async () => {
      if (copies.size < boardSize) throw new Error(`the copy on host ${host} is behind`)
    })
    const query = async (): Promise<StepCard[]> => firstByPriority(copies.values())
    plain.push({ query, put, get: async (key) => copyOf(bucket, await bucket.get(key)) })
    tuned.push({ query, put, get: async (key) => copies.get(key) as Copy })
  }
  const name = isSynced ? 'NATS' : 'NATS without syncs'
  const delay = (delayMs: number): Promise<void> => deployment.servers.delay(delayMs)
  return [
    { name: `${name}, plain`, agents: plain, delay },
    { name: `${name}, tuned`, agents: tuned, delay },
  ]
}
