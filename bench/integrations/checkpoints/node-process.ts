/** A node in a process of its own. It tells its address, and closes when it is told to. */
import { createHttp } from '../../../src/service/http/http.ts'
import { openNode } from '../../../src/index.ts'

const node = await openNode({ dir: process.argv[2] ?? '' })
const server = await createHttp({ node, port: 0 })
process.send?.(server.url)
process.once('message', () => {
  void server
    .close()
    .then(() => node.close())
    .then(() => process.disconnect())
})
