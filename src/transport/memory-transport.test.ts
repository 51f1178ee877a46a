import { MemoryNetwork } from '../../test/support/transport/memory-transport.test-kit.ts'
import { transportSuite } from '../../test/support/transport/transport.suite.ts'

transportSuite('memory', async () => {
  const network = new MemoryNetwork()
  let count = 0
  return {
    open: async ({ at, ...options }) => {
      const address = at ?? `memory:${count++}`
      return network.transport(address === 'none' ? options : { ...options, address })
    },
    ignoresUrgency: true,
    unusedAddress: 'memory:nobody',
    freezable: async (address) => ({ address, freeze: () => network.freeze(address) }),
  }
})
