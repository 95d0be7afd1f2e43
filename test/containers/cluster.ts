// What the container tests ask of a cluster.
import { mkdirSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { timeoutMs } from "../drills/packages/machine.js";
import { waitFor } from "../harness/wait.js";
import { type Handle, type Project, pollMs } from "./container.js";

export const joinSecret = "0123456789abcdef0123456789abcdef";
export const environment = {
  POSTGRES_PASSWORD: "password",
  PG_REPLICA_JOIN_SECRET: joinSecret,
  PG_REPLICA_PEERS: "a,b,c",
};

export const psql = (statement: string) =>
  `psql -wXAtq -v ON_ERROR_STOP=1 -U "\${POSTGRES_USER:-postgres}" -d "\${POSTGRES_DB:-postgres}" <<'SQL'\n${statement}\nSQL`;

export const sql = (container: Handle, statement: string) => container.exec(psql(statement));

/** Writes files into a directory of the project, and returns its path. A name that ends in "*" is executable. */
export function writeFiles(project: Project, name: string, files: Record<string, string | Buffer>, mode = 0o644) {
  const directory = join(project.directory, name);
  mkdirSync(directory, { recursive: true });
  for (const [file, content] of Object.entries(files)) {
    writeFileSync(join(directory, file.replace(/\*$/, "")), content, { mode: file.endsWith("*") ? 0o755 : mode });
  }
  return directory;
}

/** Waits until every container passes its health check, and sees all of them vote and one be the primary. Returns that one. */
export async function waitForHealthy<T extends Handle>(containers: readonly T[]): Promise<T> {
  const members =
    "SELECT string_agg(state, ',' ORDER BY state) FROM pg_replica.members() WHERE raft_role <> 'learner' AND role <> 'witness'";
  const expected = new RegExp(`^running(,streaming){${containers.length - 1}}$`);
  for (const container of containers) {
    await container.waitForOutput(psql(`\\c postgres\n${members}`), expected);
    await waitFor(`${container.name} to pass its health check`, () => container.checkHealth(), timeoutMs, pollMs);
  }
  return write(containers, "SELECT txid_current()");
}

/** Repeats a statement on all the containers until one accepts it, and returns that one. */
export function write<T extends Handle>(containers: readonly T[], statement: string): Promise<T> {
  const attempt = () => Promise.any(containers.map((one) => sql(one, statement).then(() => one)));
  return waitFor(`a primary to run "${statement}"`, attempt, timeoutMs, pollMs);
}

/** Adds a row to the table "marks", and waits until every container has it and all earlier ones. */
export async function writeMark(containers: readonly Handle[], id: number): Promise<void> {
  await write(containers, `INSERT INTO marks VALUES (${id}) ON CONFLICT DO NOTHING`);
  for (const one of containers) await one.waitForOutput(psql("SELECT count(*) FROM marks"), new RegExp(`^${id}$`));
}

export const createMarks = "CREATE TABLE marks (id int PRIMARY KEY);";
