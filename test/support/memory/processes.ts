import { readFileSync } from 'node:fs'

/** A process that has ended counts as gone even if no parent has reaped it, as happens to orphans in a container. */
export function isProcessRunning(pid: number): boolean {
  try {
    process.kill(pid, 0)
    return process.platform !== 'linux' || !/\) Z /.test(readFileSync(`/proc/${pid}/stat`, 'utf8'))
  } catch {
    return false
  }
}

/** Returns the process of a node's local model. It requires Linux. */
export function modelProcessOf(nodePid: number, task: 'embed' | 'contradiction'): number {
  const children = readFileSync(`/proc/${nodePid}/task/${nodePid}/children`, 'utf8').split(' ').filter(Boolean)
  const pid = children.find((child) => readFileSync(`/proc/${child}/cmdline`, 'utf8').includes(`"task":"${task}"`))
  if (pid === undefined) throw new Error(`process ${nodePid} runs no model for the task ${task}`)
  return Number(pid)
}
