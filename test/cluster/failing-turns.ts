/** Loaded into a node by the alteration `failing-turns`. It loses, repeats and falsifies the messages about turns. */
import type { TurnMessage } from '../../src/coordination/messages.ts'

/** The share of the messages that each of the four faults strikes. */
const share = 0.02

export function garble(message: TurnMessage): TurnMessage[] {
  switch (Math.floor(Math.random() / share)) {
    case 0:
      return []
    case 1:
      return [message, message]
    case 2:
      return ['id' in message ? { ...message, id: message.id + 1 } : message]
    case 3:
      return [falsified(message)]
    default:
      return [message]
  }
}

/** Names no writes, writes that do not exist, or no keys. */
function falsified(message: TurnMessage): TurnMessage {
  if (message.kind === 'ask') return { ...message, written: [], read: message.written }
  if (!('dots' in message)) return message
  return { ...message, dots: Math.random() < 0.5 ? [] : message.dots.map((dot) => ({ ...dot, seq: dot.seq + 100 })) }
}
