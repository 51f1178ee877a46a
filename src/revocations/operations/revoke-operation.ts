/** Revokes agents, or one token, on every node. */
import { agentSelection, AgentSelector, isAgentPattern } from '../../base/agent-selector.ts'
import { utf8Length } from '../../base/encoding/bytes.ts'
import { SkeinError } from '../../base/errors.ts'
import { limits } from '../../base/limits.ts'
import { listOf, object, string } from '../../base/schema.ts'
import { listText } from '../../base/text/format.ts'
import { checkName } from '../../handles/write-settings.ts'
import { timeoutMs } from '../../service/common-parameters.ts'
import { defaultTimeoutMs } from '../../service/entries/write-concern.ts'
import { operation } from '../../service/operation.ts'
import { notHeldField, spacesNotHeld } from '../../service/operations/spaces-not-held.ts'
import { RevocationRequests } from '../driver/revocation-requests.ts'

export const revocationOperations = [
  operation({
    name: 'revoke',
    http: 'POST /v1/revocations',
    body: ['subject', 'tokenId'],
    summary:
      'Revokes all tokens of some agents on every node, and ends their task leases, claims and reservations. With `tokenId`, revokes only that token.',
    permission: 'admin',
    repeat: 'never',
    parameters: object({
      'subject?': agentSelection(
        'The agents, whose later tokens are valid. A pattern matches those of which this node has seen a write.',
      ),
      'tokenId?': { ...string, description: "The id of a node's own token, or the `jti` claim of a signed one." },
      'timeoutMs?': timeoutMs,
    }),
    response: object({
      unconfirmed: {
        ...listOf(string),
        description: 'The members that have not confirmed. They may accept the tokens until they have caught up.',
      },
      'agents?': { ...listOf(string), description: 'The agents that were revoked, unless `subject` is the only one.' },
      'unknown?': {
        ...listOf(string),
        description: 'The revoked agents of which this node has seen no write. Their names may be misspelt.',
      },
      'notHeld?': {
        ...spacesNotHeld,
        description: 'The spaces that only other hosts hold. A pattern misses the agents that wrote only there.',
      },
    }),
    codes: ['invalid_argument', 'not_found', 'too_large'],
    async run(service, caller, { tokenId: id, subject, timeoutMs: waitMs = defaultTimeoutMs }) {
      if ((id === undefined) === (subject === undefined))
        throw new SkeinError('invalid_argument', 'exactly one of subject and tokenId must be given')
      const { node } = service
      const selector = subject === undefined ? undefined : new AgentSelector(rejectTokens(subject), caller.agent)
      const known = node.replica.shared.agents
      const unseen = selector?.terms.some(isAgentPattern) === true ? notHeldField(service, caller) : {}
      const agents = selector === undefined ? [] : agentsToRevoke(selector, known.names, unseen.notHeld?.names ?? [])
      const revoked =
        id === undefined
          ? agents.map((agent) => ({ agent }))
          : [{ id: checkName(rejectTokens(id), 'tokenId', limits.agentBytes) }]
      const options = { by: caller.agent, timeoutMs: waitMs, signal: service.closing }
      const pending = await Promise.all(revoked.map((each) => node.hooksOf(RevocationRequests).revoke(each, options)))
      const unknown = agents.filter((agent) => known.find(agent) === undefined)
      return {
        unconfirmed: [...new Set(pending.flat())],
        ...(agents.some((agent) => agent !== subject) && { agents }),
        ...(unknown.length > 0 && { unknown }),
        ...unseen,
      }
    },
  }),
]

/** Revoking the secret would end nothing, and would copy it to every node. */
function rejectTokens<Names extends string | readonly string[]>(names: Names): Names {
  if ([names].flat().some((name) => /(?:^|,\s*)(?:skt1_|eyJ[\w-]+\.)/.test(String(name))))
    throw new SkeinError('invalid_argument', 'that is a token itself: give the name of its agent, or its id')
  return names
}

/** A name is revoked even if it is unknown, since its agent may have a token and not have written yet. */
function agentsToRevoke(selector: AgentSelector, known: readonly string[], notHeld: readonly string[]): string[] {
  const matched = known.filter((agent) => agent !== '' && selector.matches(agent))
  const unmatched = selector.unmatched(matched)
  const pattern = unmatched.find(isAgentPattern)
  const elsewhere = notHeld.length === 0 ? '' : `, and does not hold ${listText(notHeld)}: revoke on a host that does`
  if (pattern !== undefined)
    throw new SkeinError(
      'not_found',
      `nothing was revoked, because this node has seen no write by an agent that matches ${pattern}${elsewhere}`,
    )
  // A text of which no part is known may be one name with commas, such as the subject of a certificate.
  const whole = selector.texts.filter(
    (text) =>
      utf8Length(text) <= limits.agentBytes && new AgentSelector(text).terms.every((term) => unmatched.includes(term)),
  )
  const agents = [...new Set([...matched, ...unmatched, ...whole])].sort()
  if (agents.length > limits.pageItems) {
    const message = `${agents.length} agents match, and one call revokes at most ${limits.pageItems}`
    throw new SkeinError('too_large', message, { limit: limits.pageItems })
  }
  return agents.map((agent) => checkName(agent, 'subject', limits.agentBytes))
}
