/** Fakes of `systemctl` and `pm2` that run real processes. Their output matches systemd 252 and PM2 7. */
import { chmod, mkdir, writeFile } from 'node:fs/promises'
import { dirname, join } from 'node:path'

/** Returns an idle command whose command line contains the name. */
export function idle(name: string): readonly string[] {
  return ['sh', '-c', 'while sleep 1; do :; done', 'idle', `--agent=${name}`]
}

/** The directory has one file per known process, which holds its PID or 0. */
const common = `#!/bin/sh
cd "$(dirname "$0")/kept"
begin() { file=$1; shift; "$@" >/dev/null 2>&1 & echo $! >"$file"; }
end() { read pid <"$1" && { [ "$pid" = 0 ] || kill -9 "$pid"; } && echo 0 >"$1"; }
`

const programs = {
  systemctl: `${common}case $1 in
  show) for unit in $2; do [ -e "$unit" ] && printf 'MainPID=%s\\nId=%s\\nDescription=%s\\n\\n' "$(cat "$unit")" "$unit" "$(cat "../$unit.text")"; done; exit 0;;
  start) begin "$2" sleep 100;;
  set-property) printf '%s' "\${4#Description=}" >"../$3.text";;
  stop) end "$2";;
  *) echo "Unknown command verb $1." >&2; exit 1;;
esac`,
  pm2: `${common}case $1 in
  jlist)
    printf '[PM2] PM2 Successfully daemonized\\n['
    for name in *; do [ -e "$name" ] && printf '%s{"pid":%s,"name":"%s","pm2_env":{%s}}' "$comma" "$(cat "$name")" "$name" "$(cat "../$name.env")" && comma=,; done
    printf ']';;
  start) file=$2 name=$6; [ "$3 $4 $5 $7" = '--interpreter none --name --' ] && shift 7 &&
    printf '"SKEIN_KEEPS":"%s"' "$SKEIN_KEEPS" >"../$name.env" && begin "$name" "$file" "$@";;
  restart) end "$2" && begin "$2" sleep 100;;
  ping) ;;
  stop) end "$2";;
  delete) end "$2" && rm "$2";;
  *) exit 1;;
esac`,
}

/** Writes the fake into the directory, and returns the command that invokes it. */
export async function fakeProcessManager(program: keyof typeof programs, folder: string): Promise<readonly string[]> {
  const file = join(folder, program, program)
  await mkdir(join(dirname(file), 'kept'), { recursive: true })
  await writeFile(file, programs[program])
  await chmod(file, 0o755)
  return [file]
}
