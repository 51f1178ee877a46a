/**
 * Enforces that an approval comes from an agent other than the one that requested it. Only a token proves a caller's
 * identity. Where no token is needed, the agent tools forward escalations to the person using the client; see
 * `service/mcp/answer.ts`.
 */
import { SkeinError } from '../base/errors.ts'
import type { Caller } from './access-rights.ts'

/** The conflict that represents a task's escalation. */
export interface EscalationConflict {
  readonly kind: string
  /** The key of the task, the reason for the escalation, and the attempt. */
  readonly subject: readonly unknown[]
  /** The writes that caused the escalation: the task's own, and those of applications that require an approval. */
  readonly branches: readonly { readonly agent: string }[]
}

/** Throws if the token's agent requested the approval that it is now giving or proposing. */
export function rejectSelfApproval(
  { agent }: Pick<Caller, 'agent'>,
  { kind, subject, branches }: EscalationConflict,
  decision: unknown,
): void {
  const isApproval = kind === 'question' && subject[1] === 'approve' && decision === 'yes'
  if (!isApproval || agent === undefined || !branches.some((branch) => branch.agent === agent)) return
  throw new SkeinError('not_entitled', `${agent} asked for this approval, so somebody else has to give it`, { agent })
}
