// The TypeScript agent. It runs unchanged on a client and on an embedded node.
import { SkeinError, type RecordRow } from 'skein'
import type { Board, Card } from './board.ts'

export async function takeCard(board: Board, me: string): Promise<RecordRow<string, Card> | undefined> {
  while (true) {
    const card = await board.first({ prefix: 'card/', where: { status: 'todo' }, orderBy: 'priority' })
    try {
      return await card?.update({ status: 'doing', owner: me })
    } catch (error) {
      // Another agent has changed the card since the read: look again.
      if (!(error instanceof SkeinError && error.code === 'version_mismatch')) throw error
    }
  }
}

/** The live query wakes every agent when a card is added, and one of them gets it. */
async function waitForCard(board: Board, me: string): Promise<RecordRow<string, Card>> {
  for await (const _event of board.watch({ prefix: 'card/', where: { status: 'todo' }, initial: true })) {
    const card = await takeCard(board, me)
    if (card !== undefined) return card
  }
  throw new Error('the node has closed')
}

export async function work(board: Board, me: string): Promise<void> {
  const [message] = await board.log('messages').newest(1)
  console.log(`   ${me} (TypeScript) reads "${message}"`)

  const card = await waitForCard(board, me)
  console.log(`   ${me} takes ${card.key}${card.withoutTurn ? ', without its turn' : ''}`)
  await board.budget('tokens').spend(100, { waitMs: 5_000 })
  // A real agent calls its model here.
  const { title } = card.value
  await board.text('plan').replace(`${title}: open`, `${title}: done by ${me}`)
  await card.update({ status: 'done' })
  await board.log('messages').append(`${me}: ${card.key} is ready for review`)
}
