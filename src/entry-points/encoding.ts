/** The entry point `@skein/core/encoding`: encoded values, hashes, timestamps and pages of listings. */
export { encodeValue } from '../base/encoding/encode-value.ts'
export { digestOf } from '../base/encoding/value-digest.ts'
export { hash128, lanes } from '../base/encoding/murmur-hash.ts'
export { PageItems } from '../base/page-collector.ts'
export { timeToMs } from '../crdt/hybrid-clock.ts'
