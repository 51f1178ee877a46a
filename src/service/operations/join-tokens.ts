/** Key rotation and eviction. */
import { SkeinError } from '../../base/errors.ts'
import { listOf, object, string } from '../../base/schema.ts'
import { keyStatus, type RotateOptions } from '../../node/fleet/join-tokens.ts'
import type { Caller } from '../auth/authorize.ts'
import { force, timeoutMs } from '../common-parameters.ts'
import { operation } from '../operation.ts'
import { wireLimits } from '../../base/wire-limits.ts'

const rotateParameters = {
  'key?': { ...string, description: "The new key. By default the node creates one. Only on the node's socket." },
  'timeoutMs?': timeoutMs,
}

const rotateCodes = ['invalid_argument', 'misconfigured'] as const

export const joinTokenOperations = [
  operation({
    name: 'keyStatus',
    http: 'GET /v1/join-token',
    summary: 'Returns the fingerprint of the join token, and the members that have confirmed the last rotation.',
    permission: 'admin',
    parameters: object({}),
    response: keyStatus,
    codes: ['misconfigured'],
    run: ({ node }) => node.keys.status(),
  }),
  operation({
    name: 'rotateKey',
    http: 'POST /v1/join-token/rotate',
    body: ['key'],
    summary: 'Replaces the join token on all members, and waits for the live ones to confirm.',
    permission: 'admin',
    parameters: object(rotateParameters),
    response: keyStatus,
    codes: rotateCodes,
    run: ({ node }, caller, args) => node.keys.rotate(rotateOptions(caller, args)),
  }),
  operation({
    name: 'exportKey',
    http: 'POST /v1/join-token/export',
    summary: "Returns the key that a new node needs. Only on the node's socket.",
    permission: 'admin',
    parameters: object({}),
    response: object({ key: string }),
    codes: ['misconfigured'],
    run({ node }, caller) {
      requireSocket(caller)
      return { key: node.keys.export() }
    },
  }),
  operation({
    name: 'evict',
    http: 'POST /v1/evictions',
    body: ['nodes', 'key'],
    summary: 'Replaces the join token on all members but these, closes their links, and retires them.',
    permission: 'admin',
    parameters: object({
      nodes: { ...listOf(string), maxItems: wireLimits.retiredMembers, description: 'Node ids or names.' },
      'force?': force,
      ...rotateParameters,
    }),
    response: keyStatus,
    codes: [...rotateCodes, 'not_found', 'last_copy'],
    run: ({ node }, caller, { nodes, force = false, ...args }) =>
      node.peers.evict(nodes, { ...rotateOptions(caller, args), force }),
  }),
]

function rotateOptions(caller: Caller, args: Pick<RotateOptions, 'key' | 'timeoutMs'>): RotateOptions {
  if (args.key !== undefined) requireSocket(caller)
  return { ...args, ...(caller.agent !== undefined && { agent: caller.agent }) }
}

/** Keeps join tokens off HTTP ports, which may be unencrypted, and away from tokens, which could then join as nodes. */
function requireSocket({ id }: Caller): void {
  if (id === 'socket') return
  const message = "a join token passes only through the node's socket: run the command on its host, without a token"
  throw new SkeinError('forbidden', message)
}
