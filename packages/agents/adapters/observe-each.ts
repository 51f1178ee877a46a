/**
 * A helper for adapters whose provider has no listing, such as those for API keys and bots. The application names the
 * resources, and each is observed individually.
 */
import { PartialListError, errorText } from '@skein/worker/effect'
import type { ListOptions } from '@skein/worker'
import type { ObservedResource } from '@skein/worker/drift'

/** Maximum concurrent requests to a provider. The value is far below the limits of all known providers. */
const maxConcurrency = 8

/** Observes the resources in concurrent batches. Yields those that could be observed, then throws if any could not. */
export async function* observeEach<T>(
  items: Readonly<Record<string, T>>,
  { signal, only }: ListOptions,
  observe: (name: string, item: T) => Promise<ObservedResource>,
): AsyncGenerator<ObservedResource> {
  signal.throwIfAborted()
  const names = Object.keys(items).filter((name) => only === undefined || name === only.desiredId)
  const results: PromiseSettledResult<ObservedResource>[] = []
  for (let from = 0; from < names.length; from += maxConcurrency) {
    const batch = names.slice(from, from + maxConcurrency)
    results.push(...(await Promise.allSettled(batch.map((name) => observe(name, items[name] as T)))))
  }
  for (const result of results) if (result.status === 'fulfilled') yield result.value
  const problems = results.flatMap((result, at): (readonly [string, string])[] =>
    result.status === 'rejected' ? [[names[at] ?? '', errorText(result.reason)]] : [],
  )
  if (problems.length > 0) throw new PartialListError(Object.fromEntries(problems) as Readonly<Record<string, string>>)
}
