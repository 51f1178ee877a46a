/**
 * The entry point `@skein/core/primitives`: bytes, reserved keys, timers, leases and option checks. It runs in browsers.
 * It is apart from `base.ts` so that a short command does not load it.
 */
export { AgentSelector } from '../base/agent-selector.ts'
export { awaitLocalDurability, maxTimerMs } from '../base/async/awaitable-write.ts'
export { AwaitableWrite } from '../base/async/awaitable-write.ts'
export { EventReader } from '../base/async/event-reader.ts'
export { monotonicClock } from '../base/async/monotonic-clock.ts'
export { randomId } from '../base/async/random-id.ts'
export { runOperation } from '../base/async/run-generator.ts'
export {
  afterPromises,
  afterTick,
  keepAlive,
  retryWhileBusy,
  sleep,
  unlessAborted,
  type Timer,
} from '../base/async/timers.ts'
export { warnOnce } from '../base/async/warn-once.ts'
export { anyVersion, versionsOf, type EntryVersions } from '../base/based-on-validation.ts'
export { checkNames, checkOptions } from '../base/check-options.ts'
export { checkSince } from '../base/since.ts'
export { splitIntoRequests } from '../base/collections/request-batches.ts'
export {
  binaryString,
  compareUtf8,
  concatBytes,
  equalBytes,
  fromUtf8,
  toHex,
  utf8,
  utf8Length,
} from '../base/encoding/bytes.ts'
export { decodeValue, tryDecodeValue } from '../base/encoding/msgpack.ts'
export { withEntryContext, withValuePath } from '../base/error-context.ts'
export { renewAfter, retryAfter } from '../base/lease-timing.ts'
export { isLoopback } from '../base/loopback.ts'
export { PageItems } from '../base/page-collector.ts'
export {
  isSystemKey,
  isReservedKey,
  reservedPrefix,
  revocationSpace,
  systemPrefix,
  taskPrefix,
  idOfTask,
  keyOfTask,
  systemTaskPrefix,
} from '../base/reserved-keys.ts'
export { rejectUndefinedFields } from '../base/reject-undefined-fields.ts'
