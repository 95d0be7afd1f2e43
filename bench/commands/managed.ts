/** The commands of pg_replica, as the manual gives them. */
import {
  createApiCertificate,
  installPatroni,
  patronictl,
  patroniFile,
  startEtcd,
  startPatroni,
} from "../../test/integration/setup/patroni-cluster.js";
import { Machine, tokenIn } from "../../test/lab/machines.js";
import { summarize } from "../lib/statistics.js";
import {
  asPostgres,
  createRepository,
  home,
  linkPrograms,
  load,
  longestPause,
  type Place,
  timed,
  withNodes,
} from "./machines.js";
import { type Row, restarts, type Times } from "./rows.js";

const cli = `${asPostgres} pg_replica`;

export function measureNewCluster(place: Place, chosen: readonly Row[]): Promise<Partial<Times>> {
  return withNodes(place, async (nodes) => {
    const [a, b, c] = nodes;
    await linkPrograms(nodes);
    const token = tokenIn(await a.run("pg_replica setup --yes"));
    await load(a, place);
    const join = (machine: Machine) => timed(() => machine.run(`pg_replica setup --yes --join ${token}`));
    const whenReady = async (command: string) => {
      await a.waitForCommand("pg_replica doctor", /Failover would work now/);
      return timed(() => a.run(`pg_replica ${command} --yes`));
    };
    return {
      join: summarize([await join(b), await join(c)]).median,
      restart: await restarts(() => whenReady("restart b")),
      ...(chosen.includes("backup") && {
        backup: await whenReady(`backup setup --repo ${await createRepository(a, place)}`),
      }),
    };
  });
}

/** The cluster is made with `init` and `join`, and has declined TLS. */
export function measureSecure(place: Place): Promise<Partial<Times>> {
  return withNodes(place, async (nodes) => {
    const [a, ...standbys] = nodes;
    await linkPrograms(nodes);
    const peers = nodes.map(({ name, address }) => `${name}=${address}:7400`).join();
    const create = (machine: Machine, command: string) =>
      machine.run(`install -d -m 700 -o postgres -g postgres /var/lib/pg_replica; cd ${home}; umask 077
        echo ${"cd".repeat(32)} > secret; echo secret > password; echo '*:*:*:postgres:secret' > passfile; chown postgres *
        ${cli} ${command} --node-id ${machine.name} --peers ${peers} --secret-file ${home}/secret --set ssl=off \
          --advertise-dsn 'host=${machine.address} user=postgres dbname=postgres passfile=${home}/passfile'
        ${cli} supervise &>> /var/log/pg_replica.log &`);
    await create(a, `init --pwfile ${home}/password`);
    for (const machine of standbys) await create(machine, `join --from ${a.address} --wait 2min`);
    await a.run(`install -m 600 -o postgres ${home}/passfile ${home}/.pgpass`);
    await load(a, place);
    await a.waitForCommand(`${cli} doctor`, /Failover would work now/);
    return { secure: await timed(() => a.run(`${cli} secure --yes`)) };
  });
}

export async function measureMove(place: Place): Promise<Partial<Times>> {
  const etcd = await Machine.boot(place.network, "etcd");
  return withNodes(place, async (nodes) => {
    const [a, b, c] = nodes;
    createApiCertificate(place.directory, nodes);
    await startEtcd(etcd);
    for (const machine of nodes) await installPatroni(machine, etcd, place.directory, { tags: {} });
    const members = `${patronictl} list -f tsv`;
    await a.run(startPatroni);
    await a.waitForCommand(`curl -skf https://${a.address}:8008/primary`);
    await b.run(startPatroni);
    await a.waitForCommand(members, /\tb\t\S+\tSync Standby\tstreaming/);
    await c.run(startPatroni);
    await a.waitForCommand(members, /\tc\t\S+\tReplica\tstreaming/);
    await load(a, place);
    const command = `pg_replica setup --from-patroni ${patroniFile} --yes`;
    let move = Number.NaN;
    const pause = await longestPause(a, async () => {
      move = await timed(async () => {
        const token = tokenIn(await a.run(command));
        for (const machine of [b, c]) await machine.run(`${command} --join ${token}`);
      });
    });
    return { move, pause };
  }).finally(() => etcd.destroy());
}
