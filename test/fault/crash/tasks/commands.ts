/** The commands that a tester sends to a child process, and the answers. */

export interface Request {
  readonly number: number
  readonly command: string
  readonly args: readonly unknown[]
}

export interface Answer {
  readonly number: number
  readonly result?: unknown
  readonly error?: string
}

/** Carries out the commands of the tester. An orphan ends. */
export function serveCommands(commands: Promise<object>): void {
  process.on('disconnect', () => process.exit(1))
  process.on('message', ({ number, command, args }: Request) => {
    const say = (answer: Omit<Answer, 'number'>): void => void process.send?.({ number, ...answer })
    commands
      .then((it) =>
        (it as Readonly<Record<string, (...args: readonly unknown[]) => Promise<unknown>>>)[command]?.(...args),
      )
      .then(
        (result) => say({ result }),
        (error: unknown) => say({ error: error instanceof Error ? (error.stack ?? error.message) : String(error) }),
      )
  })
}
