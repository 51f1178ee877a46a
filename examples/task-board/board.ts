// The board: cards, a budget of tokens, a plan, and a log of messages, in one space.
import { defineSpace, type AnySpace } from 'skein'
import { z } from 'zod'

export const schemas = {
  'card/': z.object({
    title: z.string(),
    status: z.enum(['todo', 'doing', 'done']),
    priority: z.number(),
    owner: z.string().nullish(),
  }),
  messages: { log: z.string() },
}

export const definition = defineSpace({
  schemas,
  indexes: [{ prefix: 'card/', fields: ['status', 'priority'] }],
  rules: [{ rule: 'field', prefix: 'card/', fields: ['owner'], severity: 'high' }],
})

export type Board = AnySpace<typeof schemas>

export async function addCard(board: Board, id: number, title: string): Promise<void> {
  await board.transact((tx) => {
    tx.record(`card/${id}`).set({ title, status: 'todo', priority: id })
    tx.text('plan').replace('', `${title}: open\n`) // an empty passage matches the end
  })
}
