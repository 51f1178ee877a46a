/** The checks that the Kubernetes and Compose suites make after every step. */
import assert from 'node:assert/strict'
import { until } from './private-host.ts'

/** Runs `skein` in the container of a node, and returns its output. Rejects unless it exits with 0. */
export type SkeinOn = (node: string, ...args: string[]) => Promise<string>

/** The space to which the example agent writes. */
export const progressSpace = 'progress'

/** Returns the keys whose writes were acknowledged, according to the output of example agents. */
export function keysInAgentLog(log: string): string[] {
  return Array.from(log.matchAll(/^wrote (\S+)$/gm), ([, key = '']) => key)
}

/**
 * Checks that on every node `skein verify` exits with 0, the hosts are exactly `nodes`, and every acknowledged key
 * exists. `verify` is repeated, because it is undecided while writes are in flight, but it must never find a difference.
 */
export async function checkReplicas(
  skein: SkeinOn,
  nodes: readonly string[],
  acknowledged: readonly string[],
): Promise<string> {
  assert.notEqual(acknowledged.length, 0, 'no write was acknowledged')
  const failures: string[] = []
  const check = async (node: string): Promise<void> => {
    await until(`verify exits with 0 on ${node}`, () =>
      skein(node, 'verify', '--json').catch((error: unknown) => {
        failures.push(String(error))
        throw error
      }),
    )
    const peers = JSON.parse(await skein(node, 'peers', '--json')) as Peers
    const hosts = peers.filter(({ diskless }) => diskless !== true).map(({ name = '' }) => name)
    assert.deepEqual([node, ...hosts].sort(), nodes, `the members that ${node} knows`)
    const lines = (await skein(node, 'export')).split('\n')
    const stored = new Set(lines.map((line) => (JSON.parse(line) as { readonly key?: string }).key))
    const lost = acknowledged.filter((key) => !stored.has(key))
    assert.deepEqual(lost, [], `acknowledged writes are missing on ${node}`)
  }
  await Promise.all(nodes.map(check))
  assert.doesNotMatch(failures.join('\n'), /"different"/)
  return `${acknowledged.length} acknowledged writes on each of ${nodes.length} nodes, verify repeated ${failures.length} times`
}

export interface Status {
  readonly node: string
  readonly membership: { readonly state: string }
}

export async function statusOn(skein: SkeinOn, node: string): Promise<Status> {
  // The command exits with 1 while the node is behind or is not a member, but still prints its status.
  const output = await skein(node, 'status', '--json').catch(String)
  return JSON.parse(/^\{.*\}$/ms.exec(output)?.[0] ?? output) as Status
}

export function untilMembershipIs(state: string, skein: SkeinOn, node: string): Promise<void> {
  return until(`${node} is ${state}`, async () => assert.equal((await statusOn(skein, node)).membership.state, state))
}

export type Peers = readonly {
  readonly node: string
  readonly name?: string
  readonly zone: string
  readonly diskless?: boolean
}[]
