/** A reconciler for PostgreSQL roles. The desired state of a role is `{ login: true, grants: { readers: true } }`. */
import type { Sql } from 'postgres'
import {
  createWorker,
  type Fields,
  type Reconciler,
  type ReconcilerOptions,
  type ResourceAdapter,
  type TaskWorker,
  type TaskWriter,
  type WorkerSpace,
} from 'skein/worker'

/** Manages the roles whose comment is `tag`, and sees no others. */
function postgresRoles(sql: Sql, tag: string): ResourceAdapter {
  return {
    visibilityDelayMs: 0,
    async *list({ only }) {
      const rows = await sql<{ name: string; login: boolean; groups: string[] }[]>`
        select rolname as name, rolcanlogin as login,
          array(select pg_get_userbyid(roleid)::text from pg_auth_members where member = r.oid) as groups
        from pg_roles r
        where shobj_description(r.oid, 'pg_authid') = ${tag}
          and ${only === undefined ? sql`true` : sql`rolname = ${only.desiredId}`}`
      for (const { name, login, groups } of rows) {
        const grants = Object.fromEntries(groups.map((group) => [group, true]))
        yield { id: name, desiredId: name, fields: { login, grants } }
      }
    },
    async create(name, fields) {
      const comment = `comment on role ${quoted(name)} is '${tag.replaceAll("'", "''")}'`
      await run([`create role ${quoted(name)}`, comment, ...changes(name, {}, fields)])
      return { id: name, desiredId: name, fields }
    },
    update: ({ id, fields: before }, fields) => run(changes(id, before, fields)),
    remove: ({ id }) => run([`drop role if exists ${quoted(id)}`]),
  }

  /** The statements of one query run in one transaction, so a role never exists without its tag. */
  async function run(statements: readonly string[]): Promise<void> {
    await sql.unsafe(statements.join('; '))
  }
}

/** Returns the statements that write `fields`. A field that is absent stays as it is, and one that is null is cleared. */
function changes(name: string, before: Fields, { login, grants }: Fields): string[] {
  const role = quoted(name)
  const had = Object.keys(before['grants'] ?? {})
  const wanted =
    grants === undefined
      ? had
      : Object.entries(grants ?? {}).flatMap(([group, isGranted]) => (isGranted === true ? [group] : []))
  return [
    ...(login === undefined ? [] : [`alter role ${role} ${login === true ? 'login' : 'nologin'}`]),
    ...had.filter((group) => !wanted.includes(group)).map((group) => `revoke ${quoted(group)} from ${role}`),
    ...wanted.filter((group) => !had.includes(group)).map((group) => `grant ${quoted(group)} to ${role}`),
  ]
}

function quoted(identifier: string): string {
  return `"${identifier.replaceAll('"', '""')}"`
}

export function reconcileRoles<Tx extends TaskWriter>(
  space: WorkerSpace<Tx> & { readonly name: string },
  sql: Sql,
  timing: Pick<ReconcilerOptions, 'everyMs' | 'graceMs'> = {},
): { readonly worker: TaskWorker<Tx>; readonly roles: Reconciler<Tx> } {
  const worker = createWorker(space)
  const roles = worker.reconciler('role', {
    adapters: { postgres: postgresRoles(sql, `managed by Skein in ${space.name}`) },
    repair: ['missing', 'different', 'extra', 'unlinked'],
    ...timing,
  })
  return { worker, roles }
}
