/**
 * Enforces that a task is approved by an agent other than the one that requested the approval. The check applies only
 * to callers with a token, because only a token proves an identity. Where no token is needed, the MCP tools instead ask
 * the person who uses the MCP client; see `service/mcp/decide-task-tool.ts`.
 */
import { SkeinError } from '../../base/errors.ts'
import type { Caller } from './authorize.ts'

/** The conflict that represents a task's escalation. */
export interface EscalationConflict {
  readonly kind: string
  /** The key of the task, the reason for the escalation, and the attempt. */
  readonly subject: readonly unknown[]
  /**
   * The writes that caused the escalation: the writes that added the task, and writes by applications that require the
   * task to be approved.
   */
  readonly branches: readonly { readonly agent: string }[]
}

/** Throws if the caller is approving, or proposing to approve, a task whose approval its own agent requested. */
export function rejectSelfApproval(
  { agent }: Pick<Caller, 'agent'>,
  { kind, subject, branches }: EscalationConflict,
  decision: unknown,
): void {
  const isApproval = kind === 'question' && subject[1] === 'approve' && decision === 'yes'
  if (!isApproval || agent === undefined || !branches.some((branch) => branch.agent === agent)) return
  throw new SkeinError('not_permitted', `${agent} requested this approval, so another agent must give it`, { agent })
}
