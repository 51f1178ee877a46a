/**
 * Shows that the simulation of writer names finds the loss of a safeguard. Spending unconfirmed rights is too rare for
 * it; the model and src/node/machine/writer-names.test.ts cover that.
 */
import { afterEach, expect, test, vi } from 'vitest'
import { LeaseTable, nextLeaseState, type Lease } from '../../src/crdt/writer-names.ts'
import { NameBorrower } from '../../src/node/machine/name-borrower.ts'
import { OutputGate } from '../../src/node/machine/output-gate.ts'
import { simulateWriterNames } from './writer-names.ts'

afterEach(() => vi.restoreAllMocks())

const flaws = {
  'packets do not wait for the lender': () => vi.spyOn(OutputGate.prototype, 'isClosedTo').mockReturnValue(false),
  'a witness agrees to both sides': () =>
    vi.spyOn(LeaseTable.prototype, 'apply').mockImplementation((lease: Lease, event) => {
      return (lease.state = nextLeaseState(lease.state === 'released' ? 'released' : 'revocable', event))
    }),
  'a name is lent again with the rights that its frozen holder spent': () => {
    const { granted } = Object.getOwnPropertyDescriptors(NameBorrower.prototype)
    vi.spyOn(NameBorrower.prototype, 'granted').mockImplementation(function (this: NameBorrower, peer, frame) {
      granted.value?.call(this, peer, { ...frame, rights: frame.rights.map((totals) => ({ ...totals, pooled: 0 })) })
    })
  },
  "a job takes the next holder's write for its own": () =>
    vi.spyOn(NameBorrower.prototype, 'isTentative').mockReturnValue(false),
}

test.each(Object.entries(flaws))(
  '[R24] the simulation finds that %s',
  (_name, inject) => {
    inject()
    let violation: string | undefined
    for (let seed = 1; seed <= 60 && violation === undefined; seed++) [violation] = simulateWriterNames(seed).violations
    expect(violation).toMatch(/^(one dot|confirmed|budget):/)
  },
  600_000,
)
