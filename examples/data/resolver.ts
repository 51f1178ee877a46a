/**
 * A model approves a repair. The same machine is changed out of band three times in a day, so the third repair is
 * escalated. A model receives the escalation with its evidence, and proposes a decision. A policy accepts proposals
 * above a confidence threshold, and the repair runs only if an independent verification confirms the drift. The model
 * holds no credentials, and changes nothing itself.
 *
 * Without CHAT_URL, the model is a stub. Set CHAT_URL=https://…/v1/chat/completions, CHAT_KEY and CHAT_MODEL to use a
 * real one.
 */
import { defineSpace, openNode } from 'skein'
import { createWorker, type ObservedResource } from 'skein/worker'

interface Proposal {
  readonly answer: string
  readonly confidence: number
  readonly reason: string
}

async function model(question: string): Promise<Proposal> {
  const url = process.env['CHAT_URL']
  if (url === undefined) return { answer: 'yes', confidence: 0.95, reason: 'a script resizes it every night' }
  const system = 'You decide about repairs. Reply with JSON: {"answer": …, "confidence": 0 to 1, "reason": …}'
  const response = await fetch(url, {
    method: 'POST',
    headers: { 'content-type': 'application/json', authorization: `Bearer ${process.env['CHAT_KEY'] ?? ''}` },
    body: JSON.stringify({
      model: process.env['CHAT_MODEL'],
      messages: [
        { role: 'system', content: system },
        { role: 'user', content: question },
      ],
    }),
  })
  const { choices } = (await response.json()) as { readonly choices: readonly { message: { content: string } }[] }
  return JSON.parse(choices[0]?.message.content ?? '') as Proposal
}

const cloud = defineSpace({
  version: 1,
  rules: [{ rule: 'question', name: 'repairs', prefix: '.skein/task/machine:repair/', reason: 'approve' }],
  policies: [
    { name: 'the model decides', resolution: 'accept', resolver: 'model', confidence: 0.9, rules: ['repairs'] },
  ],
})
const node = await openNode({
  memory: true,
  agent: 'operator',
  conflicts: {
    resolvers: {
      async model({ conflict }) {
        console.log('the model is asked:', conflict.summary)
        const { answer, confidence, reason } = await model(JSON.stringify(conflict))
        return { choice: { kind: 'write', value: answer }, confidence, reason }
      },
    },
  },
})
const space = node.space('cloud', cloud)
const machines = new Map<string, ObservedResource>([
  ['vm-1', { id: 'vm-1', desiredId: 'acme', fields: { size: 'large' } }],
])
const worker = createWorker(space)
const reconciler = worker.reconciler('machine', {
  adapters: {
    cloud: {
      visibilityDelayMs: 0,
      async *list() {
        yield* machines.values()
      },
      async update(machine, fields) {
        machines.set(machine.id, { ...machine, fields: { ...machine.fields, ...fields } })
      },
    },
  },
  repair: ['different', 'unlinked'],
  verify: async (id) => machines.get('vm-1')?.desiredId === id, // should use a different source than `list`
  graceMs: 0,
  everyMs: 50,
})
await reconciler.setDesired('acme', { size: 'large' })
await reconciler.plan() // sees the machine as desired, so that what follows is drift and not a wanted change
const stop = new AbortController()
const working = worker.work({ signal: stop.signal })
for (let night = 1; night <= 3; night++) {
  machines.set('vm-1', { id: 'vm-1', desiredId: 'acme', fields: { size: 'small' } })
  while (machines.get('vm-1')?.fields['size'] !== 'large') await new Promise((next) => setTimeout(next, 20))
  console.log('repaired, time', night)
  while ((await reconciler.plan()).differences.length > 0) await new Promise((next) => setTimeout(next, 20))
}
for await (const { decisions } of node.conflicts.list({ state: 'closed' })) {
  for (const { agent, reason } of decisions) console.log(agent, '-', reason)
}
stop.abort()
await working
await node.close()

// prints:
// repaired, time 1
// repaired, time 2
// the model is asked: machine:repair/acme/different/cloud/3: Needs approval before it runs. Choose yes or no.
// repaired, time 3
// policy:the model decides - policy the model decides
