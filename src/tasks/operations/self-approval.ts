/**
 * Keeps an approver from approving a task that it has added itself. This guards against a slip, and is no boundary: a
 * workflow adds its steps under its worker's name. The boundary is the `approve` permission. The check applies only
 * to callers with a token, because only a token proves an identity. Where no token is needed, the MCP tools instead ask
 * the person who uses the MCP client; see `decide-task-tool.ts`.
 */
import { SkeinError } from '../../base/errors.ts'
import type { Caller } from '../../service/auth/authorize.ts'

/** What this check needs of the conflict that presents an escalation. */
interface Escalation {
  readonly task?: { readonly escalation?: { readonly reason: string } | undefined } | undefined
  readonly sides: readonly { readonly agent?: string | undefined }[]
}

/**
 * Throws if the caller is approving, or proposing to approve, a task whose approval its own agent requested. The sides
 * of an escalation are the agents that added the task or required its approval.
 */
export function rejectSelfApproval(
  { agent }: Pick<Caller, 'agent'>,
  { task, sides }: Escalation,
  decision: unknown,
): void {
  const isApproval = task?.escalation?.reason === 'approve' && decision === 'yes'
  if (!isApproval || agent === undefined || !sides.some((side) => side.agent === agent)) return
  throw new SkeinError('not_permitted', `${agent} requested this approval, so another agent must give it`, { agent })
}
