/** Online backup of the whole node. */
import { Readable } from 'node:stream'
import { backupBytes, measureBackup } from '../../../node/storage/backup-stream.ts'
import { httpRoute, type Route } from '../route.ts'
import { object, string } from '../../../base/schema.ts'

const media = 'application/octet-stream'

export const backupRoutes: readonly Route[] = [
  httpRoute({
    http: 'GET /v1/backup',
    summary:
      'Returns a backup of the whole node, including history and watch tokens, in the format of `skein backup`. The header `Skein-Backup-Bytes` has its approximate size.',
    permission: 'admin',
    parameters: object({}),
    response: { ...string, description: 'The backup. It ends with a checksum, so truncation is detectable.' },
    media,
    codes: ['catching_up'],
    async respond({ service, response }) {
      const rows = await service.node.rows()
      // This cannot be the `content-length`, because the node keeps writing until the backup reads the rows again.
      response.setHeader('skein-backup-bytes', await measureBackup(rows))
      response.setHeader('content-type', media)
      response.once('finish', () => service.onBackup())
      return Readable.from(backupBytes(rows), { objectMode: false })
    },
  }),
]
