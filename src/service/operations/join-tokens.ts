/** Rotation of the join token, and eviction. */
import { SkeinError } from '../../base/errors.ts'
import { listOf, object, string } from '../../base/schema.ts'
import { joinTokenStatus, type RotateOptions } from '../../node/fleet/membership/join-tokens.ts'
import type { Caller } from '../auth/authorize.ts'
import { force, timeoutMs } from '../common-parameters.ts'
import { operation } from '../operation.ts'
import { wireLimits } from '../../base/wire-limits.ts'

const rotateParameters = {
  'token?': { ...string, description: "The new token. By default the node creates one. Only on the node's socket." },
  'timeoutMs?': timeoutMs,
}

const rotateCodes = ['invalid_argument', 'misconfigured', 'catching_up'] as const

export const joinTokenOperations = [
  operation({
    name: 'joinTokenStatus',
    http: 'GET /v1/join-token',
    summary: 'Returns the fingerprint of the join token, and the members that have confirmed the last rotation.',
    permission: 'admin',
    repeat: 'read',
    parameters: object({}),
    response: joinTokenStatus,
    codes: ['misconfigured', 'catching_up'],
    run: ({ node }) => node.joinToken.status(),
  }),
  operation({
    name: 'rotateJoinToken',
    http: 'POST /v1/join-token/rotate',
    body: ['token'],
    summary: 'Replaces the join token, and waits for the live members to confirm.',
    permission: 'admin',
    repeat: 'never',
    parameters: object(rotateParameters),
    response: joinTokenStatus,
    codes: rotateCodes,
    run: ({ node }, caller, args) => node.joinToken.rotate(rotateOptions(caller, args)),
  }),
  operation({
    name: 'exportJoinToken',
    http: 'POST /v1/join-token/export',
    summary: "Returns the token that a new node needs, if this node has it. Only on the node's socket.",
    permission: 'admin',
    repeat: 'read',
    parameters: object({}),
    response: object({ token: string }),
    codes: ['misconfigured', 'not_found'],
    run({ node }, caller) {
      requireSocket(caller)
      return { token: node.joinToken.export() }
    },
  }),
  operation({
    name: 'evict',
    http: 'POST /v1/evictions',
    body: ['nodes', 'token'],
    summary: 'Removes the keys of these members, closes their links, retires them, and replaces the join token.',
    permission: 'admin',
    repeat: 'never',
    parameters: object({
      nodes: {
        ...listOf({ ...string, minLength: 1 }),
        minItems: 1,
        maxItems: wireLimits.retiredMembers,
        description: 'Node ids or names.',
      },
      'force?': {
        ...force,
        description: 'Evict even if a node may have the last copy of a space, or this node is cut off.',
      },
      ...rotateParameters,
    }),
    response: joinTokenStatus,
    codes: [...rotateCodes, 'not_found', 'last_copy', 'peer_unreachable'],
    run: ({ node }, caller, { nodes, force = false, ...args }) =>
      node.peers.evict(nodes, { ...rotateOptions(caller, args), force }),
  }),
]

function rotateOptions(caller: Caller, args: Pick<RotateOptions, 'token' | 'timeoutMs'>): RotateOptions {
  if (args.token !== undefined) requireSocket(caller)
  return { ...args, ...(caller.agent !== undefined && { agent: caller.agent }) }
}

/** Keeps join tokens off HTTP ports, which may be unencrypted, and away from agents, which could then join as nodes. */
function requireSocket({ id }: Caller): void {
  if (id === 'socket') return
  const message = "a join token passes only through the node's socket: run the command on its host, without a token"
  throw new SkeinError('forbidden', message)
}
