// What the container drills ask of a cluster.
import { mkdirSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { waitFor } from "../../harness/wait.js";
import { pollMs, timeoutMs } from "../packages/machine.js";
import type { Container, Project } from "./container.js";

export const joinSecret = "0123456789abcdef0123456789abcdef";

export const psql = (statement: string) =>
  `psql -wXAtq -v ON_ERROR_STOP=1 -U "\${POSTGRES_USER:-postgres}" -d "\${POSTGRES_DB:-postgres}" <<'SQL'\n${statement}\nSQL`;

export const sql = (container: Container, statement: string) => container.exec(psql(statement));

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
export async function waitForHealthy(containers: readonly Container[]): Promise<Container> {
  const members = "SELECT string_agg(state, ',' ORDER BY state) FROM pg_replica.members() WHERE raft_role <> 'learner'";
  const expected = new RegExp(`^running(,streaming){${containers.length - 1}}$`);
  for (const container of containers) {
    const { healthCheck } = container.options.image;
    if (healthCheck.length > 0) await container.waitForOutput(healthCheck.join(" "), /^/);
    await container.waitForOutput(psql(`\\c postgres\n${members}`), expected);
  }
  return write(containers, "SELECT txid_current()");
}

/** Repeats a statement on all the containers until one accepts it, and returns that one. */
export function write(containers: readonly Container[], statement: string): Promise<Container> {
  const attempt = () => Promise.any(containers.map((one) => sql(one, statement).then(() => one)));
  return waitFor(`a primary to run "${statement}"`, attempt, timeoutMs, pollMs);
}

/** Adds a row to the table "marks", and waits until every container has it and all earlier ones. */
export async function writeMark(containers: readonly Container[], id: number): Promise<void> {
  await write(containers, `INSERT INTO marks VALUES (${id}) ON CONFLICT DO NOTHING`);
  for (const one of containers) await one.waitForOutput(psql("SELECT count(*) FROM marks"), new RegExp(`^${id}$`));
}

export const createMarks = "CREATE TABLE marks (id int PRIMARY KEY);";
