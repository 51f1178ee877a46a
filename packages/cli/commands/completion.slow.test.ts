// @module-tag nightly
/** Loads the completion script into a real bash, and asks it what Tab would offer. */
import { execFile } from 'node:child_process'
import { mkdtemp, rm, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { delimiter, join } from 'node:path'
import { promisify } from 'node:util'
import { expect, onTestFinished, test } from 'vitest'

const launcher = join(import.meta.dirname, '../../../bin/skein.js')

test('bash completes commands, subcommands, options, choices and files', async ({ skip }) => {
  skip(process.platform === 'darwin', 'macOS has bash 3.2, which lacks compopt')
  const dir = await mkdtemp(join(tmpdir(), 'skein-completion-'))
  onTestFinished(() => rm(dir, { recursive: true, force: true }))
  await writeFile(join(dir, 'skein'), `#!/bin/sh\nexec '${process.execPath}' '${launcher}' "$@"\n`, { mode: 0o755 })
  const lines = ['conf', 'key agent ', 'up --dura', 'up --durability ', 'up --dir sk']
  const script = `
    # The one function that the script uses from the package bash-completion, which may not be installed.
    _get_comp_words_by_ref() { words=("\${COMP_WORDS[@]}"); cur=\${words[-1]}; }
    source <(skein completion bash)
    complete -p skein
    for line in "$@"; do
      COMPREPLY=()
      read -ra COMP_WORDS <<< "skein $line"
      [[ $line == *' ' ]] && COMP_WORDS+=('')
      # Outside readline, compopt fails, so record whether the script turns file names off.
      files=files; compopt() { [[ $1 == +o ]] && files=; }
      __skein_complete
      echo \${COMPREPLY[*]} $files
    done`
  const { stdout } = await promisify(execFile)('bash', ['-c', script, 'bash', ...lines], {
    cwd: dir,
    env: { ...process.env, PATH: `${dir}${delimiter}${process.env['PATH']}` },
  })
  const [spec, commands, subcommands, options, choices, files] = stdout.split('\n').map((line) => line.split(' '))
  expect(spec?.join(' ')).toBe('complete -o default -F __skein_complete skein')
  expect(commands).toEqual(['conflicts', 'config'])
  expect(subcommands).toContain('new')
  expect(options).toEqual(['--durability'])
  expect(choices).toEqual(expect.arrayContaining(['disk', 'os']))
  expect(files).toEqual(['files'])
})
