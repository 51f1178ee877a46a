/**
 * Reads a stream line by line. `readline` is unsuitable because it also breaks lines at characters that JSON allows in
 * a string.
 */
export async function* readLines(stream: AsyncIterable<Buffer | string>): AsyncGenerator<string, void, void> {
  const decoder = new TextDecoder()
  /**
   * The fragments of the current line. A large entry is one line that arrives in thousands of chunks, so the fragments
   * are joined only once, when the line is complete.
   */
  let parts: string[] = []
  for await (const chunk of stream) {
    const text = typeof chunk === 'string' ? chunk : decoder.decode(chunk, { stream: true })
    const [continuation = '', ...newLines] = text.split('\n')
    parts.push(continuation)
    for (const next of newLines) {
      const line = parts.join('')
      parts = [next]
      yield line.endsWith('\r') ? line.slice(0, -1) : line
    }
  }
  const rest = parts.join('')
  if (rest !== '') yield rest
}
