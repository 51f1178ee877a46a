/** `npm run test:suite -- kubernetes`: the Helm chart on a real cluster. */
import { imagePrograms, parseImageOptions, prepareImage } from '../../support/containers/image.ts'
import { enterPrivateHost, step } from '../../support/containers/private-host.ts'
import { clusterPrograms, kubectl, startCluster } from './cluster.ts'
import { runScenario } from './scenario.ts'

const options = parseImageOptions(
  'kubernetes',
  `Starts Kubernetes in private namespaces and installs the Helm chart. While agents write, it scales from 3 to 5 to 3
nodes, restarts them, renews their certificate, rotates the join token, replaces and loses volumes, reinstalls, kills a
pod during a scale-down, and evicts one. With the guide's commands, it then runs a Job, revokes an agent and admits it
again, and restores a backup after the loss of all volumes. After each step, no acknowledged write may be missing, and
\`skein verify\` must exit with 0.`,
)
const work = await enterPrivateHost([...imagePrograms, ...clusterPrograms, 'helm', 'openssl'])
await step('prepare the image', () => prepareImage(work, options))
await step('start Kubernetes', () => startCluster(work))
try {
  await runScenario(work)
} catch (error) {
  console.error(error)
  console.error(await kubectl('get', 'pods,pvc'))
  console.error(await kubectl('events', '--types=Warning'))
  process.exit(1)
}
// The writers never stop by themselves.
process.exit(0)
