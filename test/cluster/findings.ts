import type { Anomaly } from './checks/operations.ts'

/** Collects the results of a run that judges as it goes. */
export class Findings {
  readonly anomalies: Anomaly[] = []
  readonly problems: string[] = []
  readonly stats: Record<string, number> = {}

  readonly count = (name: string, by: number = 1): void => void (this.stats[name] = (this.stats[name] ?? 0) + by)

  report(check: Anomaly['check'], message: string, evidence: Anomaly['evidence'] = []): void {
    this.anomalies.push({ check, message, evidence })
  }
}
