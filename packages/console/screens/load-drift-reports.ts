/** Loads the drift reports of all spaces. */
import type { DriftResponse, KindReport } from '@skein/worker/reports'
import { queryNode, type Problem } from '../connection.ts'

export interface SpaceReport extends DriftResponse {
  readonly space: string
}

export interface Kind extends KindReport {
  readonly space: string
}

/** Maximum number of resources loaded per space. If a space has more, the screen's heading says so. */
const maxResources = 500
export async function loadDriftReports(): Promise<readonly SpaceReport[]> {
  const { spaces } = await queryNode('spaces', { limit: 1_000 })
  const all = await Promise.all(spaces.map(({ name }) => reportOf(name)))
  return all.filter(({ kinds }) => kinds.length > 0)
}

/** Loads the drift report of one space. If the token may not read the space's resources, returns an empty report. */
async function reportOf(space: string): Promise<SpaceReport> {
  try {
    return { ...(await queryNode('drift', { space, limit: maxResources })), space }
  } catch (error) {
    if ((error as Problem).code !== 'forbidden') throw error
    return { space, resources: [], kinds: [] }
  }
}
