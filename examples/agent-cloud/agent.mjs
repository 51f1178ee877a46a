/** A single-file agent without dependencies. It runs the tasks that bear its name. */
import { once } from 'node:events'
import { request } from 'node:http'
import { json } from 'node:stream/consumers'
import { setTimeout as sleep } from 'node:timers/promises'

// The controller sets these.
const { SKEIN_NODE, SKEIN_SPACE, SKEIN_AGENT } = process.env

async function post(path, body) {
  const socketPath = SKEIN_NODE.replace(/^unix:/, '')
  const headers = { 'content-type': 'application/json', 'skein-agent': SKEIN_AGENT }
  const call = request({ socketPath, path: `/v1/tasks/${SKEIN_SPACE}/${path}`, method: 'POST', headers })
  call.end(JSON.stringify(body))
  const [response] = await once(call, 'response')
  if (response.statusCode >= 400) throw new Error(`the node returned ${response.statusCode}`)
  return json(response)
}

// As PID 1 of a container, the process would otherwise ignore this signal.
process.once('SIGTERM', () => process.exit())

console.log(`${SKEIN_AGENT} waits for questions`)
for (;;) {
  try {
    const { task } = await post('next', { names: [SKEIN_AGENT], waitMs: 20_000 })
    if (task === undefined) continue
    const result = `${SKEIN_AGENT} has read "${task.input}"` // Call your model here.
    await post('finish', { task: task.id, attempt: task.attempt, result })
  } catch (error) {
    console.log(error.message)
    await sleep(1_000) // The node may be restarting.
  }
}
