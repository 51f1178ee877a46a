/** Checks that the suite runs. It installs nothing, and judges no time. */
import { expect, test } from 'vitest'
import { loadSystem } from '../convergence/systems.ts'
import { coordination } from './suite.ts'

test.for(coordination.scenarios)('$name measures both systems', { timeout: 300_000 }, async (scenario, { skip }) => {
  const isRedis = scenario.name === 'transfers'
  const reason = await (await loadSystem(isRedis ? 'redis' : 'nats')).available?.()
  if (reason !== undefined) skip(reason)
  const { figures } = await scenario.run({ quick: true, progress: () => undefined })
  for (const system of ['Skein', isRedis ? 'Redis' : 'JetStream'])
    expect(figures.some(({ name }) => name.includes(system))).toBe(true)
})
