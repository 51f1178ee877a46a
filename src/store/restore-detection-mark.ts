/**
 * Detects that a data directory was restored from a backup or disk snapshot. The last batch and the end of the redo log
 * are recorded in the host's shared memory, which no backup contains. The record does not survive a reboot.
 *
 * If the directory lacks either, it was rolled back. If it has both, it also has every write that this node may have sent
 * to a peer.
 */
import { randomBytes } from 'node:crypto'
import { closeSync, constants, fstatSync, openSync, readSync, statSync, writeSync } from 'node:fs'
import { equalBytes } from '../base/encoding/bytes.ts'
import { digestOf } from '../base/encoding/value-digest.ts'
import { readStoreIdentity } from './data-directory-layout.ts'
import { CHAIN_BYTES, type MarkedBatch } from './high-water-mark.ts'

const continuityBytes = 16
const chainAt = continuityBytes + 8
const redoEndAt = chainAt + CHAIN_BYTES
const directoryIdAt = redoEndAt + 8

export class HostMark {
  /** See `Store.continuity`. */
  readonly continuity: Uint8Array
  readonly #file: number
  readonly #bytes: Buffer

  private constructor(file: number, bytes: Buffer) {
    this.continuity = Uint8Array.from(bytes.subarray(0, continuityBytes))
    this.#file = file
    this.#bytes = bytes
  }

  /**
   * Opens or creates the store's record in shared memory. Returns undefined if the system has no /dev/shm (only Linux
   * does), or if another user owns the file.
   *
   * The store keeps its continuity id (see `Store.continuity`) only if both conditions hold, and gets a new one
   * otherwise:
   *
   * - The recorded batch is among `batches`, the database's most recent ones, and the redo log reaches the recorded
   *   position, so the directory was not rolled back.
   * - The directory has the recorded device and inode, so it is not a copy.
   */
  static open(dir: string, batches: readonly MarkedBatch[], last: MarkedBatch, redoEnd: number): HostMark | undefined {
    const bytes = Buffer.alloc(directoryIdAt + 16)
    try {
      const { dev, ino } = statSync(dir, { bigint: true })
      const { O_RDWR, O_CREAT, O_NOFOLLOW } = constants
      const file = openSync(
        `/dev/shm/skein-${digestOf([readStoreIdentity(dir)])}`,
        O_RDWR | O_CREAT | O_NOFOLLOW,
        0o600,
      )
      if (fstatSync(file).uid !== process.getuid?.()) {
        closeSync(file)
        return undefined
      }
      readSync(file, bytes, 0, bytes.length, 0)
      const [number, chain] = [bytes.readDoubleLE(continuityBytes), bytes.subarray(chainAt, redoEndAt)]
      const directoryId = Buffer.alloc(16)
      directoryId.writeBigUInt64LE(dev, 0)
      directoryId.writeBigUInt64LE(ino, 8)
      const isContinuous =
        equalBytes(bytes.subarray(directoryIdAt), directoryId) &&
        bytes.readDoubleLE(redoEndAt) <= redoEnd &&
        batches.some((batch) => batch.number === number && equalBytes(batch.chain, chain))
      if (!isContinuous) randomBytes(continuityBytes).copy(bytes)
      directoryId.copy(bytes, directoryIdAt)
      bytes.writeDoubleLE(redoEnd, redoEndAt)
      const mark = new HostMark(file, bytes)
      mark.record(last)
      return mark
    } catch {
      return undefined
    }
  }

  /** Records a batch. Called after it is written, and before it is acknowledged. */
  record({ number, chain }: MarkedBatch): void {
    this.#bytes.writeDoubleLE(number, continuityBytes)
    this.#bytes.set(chain, chainAt)
    writeSync(this.#file, this.#bytes, 0, this.#bytes.length, 0)
  }

  /** Records the end of the redo log. Called after an append, and before it is acknowledged. */
  recordAppend(redoEnd: number): void {
    this.#bytes.writeDoubleLE(redoEnd, redoEndAt)
    writeSync(this.#file, this.#bytes, redoEndAt, 8, redoEndAt)
  }

  close(): void {
    closeSync(this.#file)
  }
}
