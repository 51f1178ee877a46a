/** What the document endpoints add to the health report. */
import { hasPermission } from '../../service/auth/authorize.ts'
import { createProblem, type HealthChecks } from '../../service/health.ts'

const remedies = {
  rejected:
    'The edits exist only in that client. If the document is full, raise `documentBytes` on every node. Otherwise copy its content from the client into a new document, in smaller changes.',
  discarded:
    'Ask the author to check the document. The page must await `whenSynced` of y-indexeddb before it creates its provider.',
}

export const documentHealth: HealthChecks = {
  kinds: { unsaved_edits: 'node' },
  inspect(service, caller, { spaces }) {
    const { node } = service
    // A reason may name other entries, so the caller must be able to read the whole space.
    const problems = node.unsavedEdits.recent
      .filter(({ space }) => hasPermission(caller, 'read', space))
      .map(({ space, key, agent = 'a client', cause, reason, sinceMs }) => {
        const summary = `Edits of ${agent} to ${key === undefined ? space : `${key} in ${space}`} were not saved`
        const texts = [summary, `At ${service.nameOf(node.id)}: ${reason}.`, remedies[cause]] as const
        // A space does not exist if its first write was rejected.
        const page = spaces.includes(space) ? ['data', space] : ['node', node.id]
        return createProblem('unsaved_edits', texts, page, { space, since: sinceMs })
      })
    return Promise.resolve({ problems })
  },
}
