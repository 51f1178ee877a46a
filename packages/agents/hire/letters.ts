/** All customer-facing text: emails and chat notices. */
import { countText, durationText } from '../../../src/base/readable.ts'

/** The purpose of an email. */
export type LetterKind = 'hello' | 'link' | 'slow' | 'until' | 'goodbye' | 'data'

interface EmailFacts {
  readonly agent: string
  /** The agent's reply to its first task. */
  readonly said: string
  /** The page on which the customer talks to the agent. */
  readonly chat: string | undefined
  /** The last day, such as `2027-01-22`. */
  readonly until: string
  /** The page on which the customer can resubscribe and get the same agent back. */
  readonly back: string | undefined
  readonly keepMs: number
  readonly entries: number
}

type EmailTemplate = (facts: EmailFacts) => readonly [subject: string, text: string]

const templates: Readonly<Record<LetterKind, EmailTemplate>> = {
  hello: ({ said, chat }) => [
    'Your agent is here',
    chat === undefined ? said : `${said}\n\nTalk to your agent here. The link is yours alone: ${chat}`,
  ],
  link: ({ chat }) => ['A new link to your agent', `Talk to your agent here: ${chat}\n\nEarlier links have ended.`],
  slow: () => ['Your agent is on its way', 'It takes longer than usual. You hear from us as soon as your agent works.'],
  until: ({ agent, until }) => [
    `Your agent works until ${until}`,
    `You have ended your subscription. ${agent} works for you until ${until}, and then it stops.`,
  ],
  goodbye: ({ agent, back, keepMs }) => [
    'Your agent has stopped',
    `${agent} has stopped, and keeps everything for ${durationText(keepMs)}.${back === undefined ? '' : ` If you come back within this time, it goes on where it was: ${back}`}`,
  ],
  data: ({ agent, entries }) => [
    'Your data',
    `What ${agent} has noted for you is attached: ${countText(entries, 'entry', 'entries')}. We delete it now.`,
  ],
}

export function composeEmail(
  about: LetterKind,
  facts: EmailFacts,
): { readonly subject: string; readonly text: string } {
  const [subject, text] = templates[about](facts)
  return { subject, text }
}

/** Chat notices: why the agent is not accepting messages, or that it failed to answer one. */
export const chatNotices = {
  ended: 'Your subscription has ended, and your agent with it.',
  paused: 'Your agent is paused. You can write again when it goes on.',
  unpaid: 'Your agent waits for a payment. You can write again when it has arrived.',
  limited: 'Your agent has used up your plan for now. You can write again when the plan is renewed.',
  failed: 'Your agent could not answer this. We look into it.',
} as const

/** The first task of an agent. */
export function firstTask(greet: string, isBack: boolean): string {
  return isBack ? `Your customer was away, and is back. You have kept everything. ${greet}` : greet
}
