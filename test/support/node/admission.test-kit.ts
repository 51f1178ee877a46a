/** Runs the admission exchange without a transport. */
import type { LinkAdmission } from '../../../src/transport/transport-interface.ts'

interface ExchangeEnd {
  readonly sent: readonly Uint8Array[]
  readonly refusal: string | undefined
}

export function exchangeBetween(one: LinkAdmission, other: LinkAdmission): [ExchangeEnd, ExchangeEnd] {
  const [ours, theirs] = [one.exchange(other.identity.publicKey), other.exchange(one.identity.publicKey)]
  const fromOne: Uint8Array[] = []
  const fromOther: Uint8Array[] = []
  let [ourStep, theirStep] = [ours.next(), theirs.next()]
  while (ourStep.done !== true && theirStep.done !== true) {
    fromOne.push(ourStep.value)
    fromOther.push(theirStep.value)
    ;[ourStep, theirStep] = [ours.next(theirStep.value), theirs.next(ourStep.value)]
  }
  if (ourStep.done !== true || theirStep.done !== true) throw new Error('only one end has finished the exchange')
  return [
    { sent: fromOne, refusal: ourStep.value },
    { sent: fromOther, refusal: theirStep.value },
  ]
}
