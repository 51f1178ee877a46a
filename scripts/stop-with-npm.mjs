/**
 * Makes SIGTERM to npm reach this process. npm sends the signal to the shell that runs the script, and Debian's shell
 * exits without passing it on. The change of parent reveals that.
 */

/** A stop may be delayed by this much. It is less than the interval in which a node takes two signals for one. */
const pollMs = 500

if (process.env['npm_lifecycle_event'] !== undefined) {
  const shell = process.ppid
  const watch = setInterval(() => {
    if (process.ppid === shell) return
    clearInterval(watch)
    process.kill(process.pid, 'SIGTERM')
  }, pollMs).unref()
}
