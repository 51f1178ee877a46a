/** Checks that the suite runs. It installs nothing, and judges no time. */
import { expect, test } from 'vitest'
import { programVersion } from '../convergence/competitors/program.ts'
import { loadSystem } from '../convergence/systems.ts'
import { coordination } from './suite.ts'

test.for(coordination.scenarios)('$name measures all systems', { timeout: 300_000 }, async (scenario, { skip }) => {
  const isTransfers = scenario.name.startsWith('transfers')
  const reason = await (await loadSystem(isTransfers ? 'redis' : 'nats')).available?.()
  if (reason !== undefined) skip(reason)
  if (isTransfers && programVersion('etcd') === undefined) skip('etcd is not installed')
  const { figures } = await scenario.run({ quick: true, progress: () => undefined })
  for (const system of isTransfers ? ['Skein', 'etcd', 'Redis'] : ['Skein', 'JetStream'])
    expect(figures.some(({ name }) => name.includes(system))).toBe(true)
  const audits = figures.filter(({ name }) => name.includes('wrong balances'))
  expect(audits.length > 0).toBe(isTransfers)
  expect(audits.filter(({ value }) => value.high !== 0)).toEqual([])
})
