/** The types of handles, which `npm run check` tests. */
import { expectTypeOf, test } from 'vitest'
import type { ClientClaim, ClientCounter, ClientRecord } from '../../packages/client/remote-handles.ts'
import type { ClientReceipt } from '../../packages/client/receipt.ts'
import type { ClaimHandle, CounterHandle, RecordHandle } from '../node/api/embedded-handles.ts'
import type { Receipt } from '../node/api/receipt.ts'
import type { Read } from './access-interface.ts'
import type { Held } from './with-claim.ts'
import type { RecordExpiryOptions } from './write-settings.ts'

interface Task {
  readonly status: string
}

test('an embedded node and a client share the operations, each with its own result types', () => {
  expectTypeOf<RecordHandle<Task>['set']>().toEqualTypeOf<
    (fields: { readonly status?: string | undefined }, options?: RecordExpiryOptions) => Receipt
  >()
  expectTypeOf<ClientRecord<Task>['set']>().returns.toEqualTypeOf<ClientReceipt>()
  expectTypeOf<CounterHandle['get']>().toEqualTypeOf<() => Read<number>>()
  expectTypeOf<ClientCounter['get']>().returns.toEqualTypeOf<Promise<Read<number>>>()
  expectTypeOf<ClaimHandle['acquire']>().returns.toEqualTypeOf<Receipt<Held>>()
  expectTypeOf<ClientClaim['acquire']>().returns.toEqualTypeOf<ClientReceipt<Held>>()
})
