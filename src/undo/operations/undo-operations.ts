/** Undoing agents. There is no MCP tool for it, because an agent must not reverse the work of another. */
import { fieldNames, listOf, object, string } from '../../base/schema.ts'
import type { WriteSettings } from '../../handles/write-settings.ts'
import { agentOf, authorize, hasPermissionInSpace } from '../../service/auth/authorize.ts'
import { authorship } from '../../service/common-parameters.ts'
import { operation } from '../../service/operation.ts'
import { notHeldField } from '../../service/operations/spaces-not-held.ts'
import { Undos, type AgentUndoOptions } from '../driver/undo-hooks.ts'
import { undoParameters, undoProgress, undoReport } from '../report.ts'

export const undoOperations = [
  operation({
    name: 'undo',
    http: 'POST /v1/spaces/{space}/undo',
    body: fieldNames({ ...undoParameters, ...authorship }),
    summary:
      'Reverses what some agents have written since a time, and keeps the writes of all others. The report has values, so it also requires `read`.',
    permission: 'admin',
    repeat: 'idempotent',
    parameters: object({ space: string, ...undoParameters, ...authorship }),
    response: undoReport,
    codes: [
      'invalid_argument',
      'not_found',
      'invalid_operation',
      'too_large',
      'catching_up',
      'store_full',
      'store_failed',
    ],
    waits: () => 1,
    async run(service, caller, { space, agent, reason, ...request }, signal) {
      authorize(caller, 'read', { space, key: request.key, prefix: request.prefix })
      const handle = service.requireSpace(space).as({ agent: agentOf(caller, agent), reason } as WriteSettings)
      const { notHeld, ...report } = await handle.undo({ ...request, signal } as AgentUndoOptions)
      return {
        ...report,
        otherSpaces: report.otherSpaces.filter((other) => hasPermissionInSpace(caller, 'read', other)),
        ...(notHeld && notHeldField(service, caller)),
      }
    },
  }),
  operation({
    name: 'undoProgress',
    http: 'GET /v1/spaces/{space}/undo',
    summary: 'Returns the progress of the undos that this node is running.',
    permission: 'admin',
    repeat: 'read',
    parameters: object({ space: string }),
    response: object({ running: listOf(undoProgress) }),
    codes: ['not_found'],
    run: (service, _caller, { space }) => ({
      running: service.node.hooksOf(Undos).progressIn(service.requireSpace(space).access.space),
    }),
  }),
]
