/** Loads the drift reports of all spaces. */
import type { DriftResponse, KindReport } from '../../world/report.ts'
import { queryNode, type Problem } from '../live.ts'

export interface SpaceReport extends DriftResponse {
  readonly space: string
}

export interface Kind extends KindReport {
  readonly space: string
}

/** Per space. If there are more, the heading says so. */
const maxResources = 500
export async function loadDriftReports(): Promise<readonly SpaceReport[]> {
  const { spaces } = await queryNode('spaces', { limit: 1_000 })
  const all = await Promise.all(spaces.map(({ name }) => reportOf(name)))
  return all.filter(({ kinds }) => kinds.length > 0)
}

/** A space whose resources the token may not read is treated as having none. */
async function reportOf(space: string): Promise<SpaceReport> {
  try {
    return { ...(await queryNode('drift', { space, limit: maxResources })), space }
  } catch (error) {
    if ((error as Problem).code !== 'forbidden') throw error
    return { space, things: [], kinds: [] }
  }
}
