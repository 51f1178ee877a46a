// An example agent: it records its progress once a second, and carries on when its node stops or leaves the fleet.
// The Helm chart's examples and compose.yaml run it.
import { hostname } from 'node:os'
import { setTimeout as sleep } from 'node:timers/promises'
import { connect } from 'skein/client'

// The address and the token come from SKEIN_NODE and SKEIN_TOKEN. Calls are queued while no node responds.
const client = await connect({ timeoutMs: 0 })
const progress = client.space('progress')
const run = `${hostname()}/${Date.now().toString(36)}`
process.on('SIGTERM', () => void client.close().finally(() => process.exit()))

for (let step = 1; ;) {
  const key = `${run}/${step}`
  try {
    // Waiting for a peer makes the write survive the loss of the node's volume.
    await progress.record(key).set({ step, at: new Date().toISOString() }).reached({ peers: 1 })
    console.log(`wrote ${key}`)
    step += 1
  } catch (error) {
    // For example `busy` from a node that is leaving, or `outcome_unknown` after a failover. Repeating this write is safe.
    console.error(`retrying ${key}: ${error.message}`)
  }
  await sleep(1000)
}
