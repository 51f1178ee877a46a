// @module-tag nightly
/** A Python worker whose node is killed between an effect and its receipt. */
import { setTimeout as sleep } from 'node:timers/promises'
import { expect, test } from 'vitest'
import { daemon } from '../../support/cli/cli.test-kit.ts'
import { hasPython, python } from '../../support/python.test-kit.ts'
import { temporaryDir } from '../../support/service/http/server.test-kit.ts'

test.runIf(hasPython)(
  'Python reports a receipt when its node is back, although the lease has expired',
  async () => {
    await using folder = await temporaryDir()
    const start = () => daemon(['--dir', 'data', '--listen', 'none'], { cwd: folder.dir })
    await using first = await start()
    using run = python({ SKEIN_NODE: `unix:${first.ready.socket}` })
    await run(`
tasks = connect(agent="mailer").space("shop").tasks
hasty = connect(agent="mailer", timeout_ms=1_000).space("shop").tasks
sent, answered, mails = threading.Event(), threading.Event(), []
def send(task):
    mails.append(task.input)
    sent.set()
    answered.wait()
    task.finish("sent", receipt="m-1")
tasks.add("mail/1", "ada", effect={})
threading.Thread(target=hasty.work, args=("mail", send), kwargs={"lease_ms": 2_000}, daemon=True).start()
sent.wait()`)
    await first.stop('SIGKILL')
    await run('answered.set()')
    await sleep(4_000)
    await using _second = await start()
    await expect.poll(() => run('tasks.get("mail/1").receipt'), { timeout: 30_000 }).toBe('m-1')
    expect(await run('[mails, tasks.get("mail/1").state]')).toEqual([['ada'], 'done'])
  },
  90_000,
)
