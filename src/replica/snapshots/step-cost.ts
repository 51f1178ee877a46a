/** Copying and hashing this many bytes takes about as long as handling one more cell. */
const bytesPerCell = 512

/** Returns how much of a step's budget, which is given in cells, it takes to handle these cells. */
export function stepCost(cells: number, sizeBytes: number): number {
  return cells + sizeBytes / bytesPerCell
}
