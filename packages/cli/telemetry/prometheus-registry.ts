/** The only module that loads the Prometheus client. `metrics.ts` imports it for the first scrape. */
import { Registry, collectDefaultMetrics } from '@prometheus-io/client'

export function openRegistry(hasProcessMetrics: boolean): Registry {
  const registry = new Registry()
  if (hasProcessMetrics) collectDefaultMetrics({ register: registry })
  return registry
}
