/** What an operator would do without pg_replica. Each step ends when the standbys that it concerns are streaming. */
import type { Machine } from "../../test/lab/machines.js";
import { summarize } from "../lib/statistics.js";
import {
  asPostgres,
  createRepository,
  home,
  linkPrograms,
  load,
  longestPause,
  type Nodes,
  type Place,
  pgdata,
  timed,
  withNodes,
} from "./machines.js";
import { type Row, restarts, type Times } from "./rows.js";

const pgCtl = (action: string) => `${asPostgres} pg_ctl -s -l ${home}/log ${action}`;
const psql = (sql: string) => `${asPostgres} psql -XAtq -v ON_ERROR_STOP=1 -c "${sql}"`;

const untilStreaming = (condition = "true") =>
  `until ${psql(`SELECT 1 FROM pg_stat_wal_receiver WHERE status = 'streaming' AND ${condition}`)} | grep -q 1; do sleep 0.02; done`;

export function measureBare(place: Place, chosen: readonly Row[]): Promise<Partial<Times>> {
  return withNodes(place, async (nodes) => {
    const [a, b, c] = nodes;
    await linkPrograms(nodes);
    await a.run(`${asPostgres} initdb --data-checksums; echo "listen_addresses = '*'" >> ${pgdata}/postgresql.conf
      echo 'host replication postgres samenet trust' >> ${pgdata}/pg_hba.conf; ${pgCtl("start")}`);
    await load(a, place);
    const clone = `${asPostgres} pg_basebackup -h ${a.address} -D ${pgdata} -R -c fast`;
    const join = (machine: Machine) => timed(() => machine.run(`${clone}; ${pgCtl("start")}; ${untilStreaming()}`));
    const restart = (machine: Machine) => timed(() => machine.run(`${pgCtl("restart")}; ${untilStreaming()}`));
    const restartAll = async () =>
      (await timed(() => a.run(pgCtl("restart")))) + (await restart(b)) + (await restart(c));
    return {
      join: summarize([await join(b), await join(c)]).median,
      restart: await restarts(() => restart(b)),
      secure: await timed(() => secure(nodes, place.directory)),
      move: await restartAll(),
      pause: await longestPause(a, () => a.run(pgCtl("restart"))),
      ...(chosen.includes("backup") && { backup: await timed(() => setUpBackups(nodes, place, restartAll)) }),
    };
  });
}

/** Turns archiving on, which takes a restart of each server, and takes the first backup. */
async function setUpBackups(nodes: Nodes, place: Place, restartAll: () => Promise<unknown>): Promise<void> {
  const [primary] = nodes;
  const repository = await createRepository(primary, place);
  const pgbackrest = `pgbackrest --no-config --log-level-file=off --stanza=main --pg1-path=${pgdata} --repo1-path=${repository}`;
  for (const machine of nodes) {
    await machine.run(`echo "archive_mode = on
      archive_command = '${pgbackrest} --compress-type=zst archive-push %p'" >> ${pgdata}/postgresql.conf`);
  }
  await primary.run(`${asPostgres} ${pgbackrest} stanza-create`);
  await restartAll();
  await primary.run(`${asPostgres} ${pgbackrest} --compress-type=zst --repo1-bundle --start-fast --type=full backup`);
}

/** Creates a CA, certificates and a replication role, and puts them into force with reloads. */
async function secure(nodes: Nodes, directory: string): Promise<void> {
  const [primary, ...standbys] = nodes;
  const request = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:prime256v1 -nodes";
  const [ca, caKey] = [`${directory}/ca.crt`, `${directory}/ca.key`];
  await primary.run(`${request} -subj /CN=ca -out ${ca} -keyout ${caKey}
    ${psql("CREATE ROLE replicator LOGIN REPLICATION PASSWORD 'secret'")}`);
  for (const machine of nodes) {
    await machine.run(`cd ${pgdata}
      ${request} -subj /CN=${machine.address} -CA ${ca} -CAkey ${caKey} -out server.crt -keyout server.key; chown postgres server.*
      echo 'ssl = on' >> postgresql.conf; echo 'hostssl replication replicator samenet scram-sha-256' >> pg_hba.conf
      ${pgCtl("reload")}`);
  }
  const dsn = `host=${primary.address} user=replicator password=secret sslmode=verify-full sslrootcert=${ca}`;
  for (const machine of standbys) {
    await machine.run(`${psql(`ALTER SYSTEM SET primary_conninfo = '${dsn}'`)}; ${pgCtl("reload")}
      ${untilStreaming("conninfo ~ 'verify-full'")}`);
  }
}
