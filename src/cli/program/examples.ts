/** Ends each command's help with examples and its section of the manual. */
import type { Command } from "commander";
import { cliFeatures, type Examples } from "../features.js";

const core: Examples = {
  list: ["operating/monitoring.md#cluster-state", "pg_replica list --format json"],
  topology: ["operating/monitoring.md#cluster-state", "pg_replica topology --watch"],
  watch: ["operating/monitoring.md#cluster-state", "pg_replica watch 5"],
  history: ["operating/monitoring.md#history", "pg_replica history"],
  uri: [
    "setup/clients.md",
    "pg_replica uri --address primary --proxy 127.0.0.1 --driver jdbc --user app --dbname orders",
  ],
  explain: ["operating/troubleshooting.md", "pg_replica explain"],
  doctor: ["operating/monitoring.md#readiness-checks", "pg_replica doctor", "pg_replica doctor --strict --format json"],
  events: ["operating/monitoring.md#history", "pg_replica events --follow --format json"],
  switchover: ["operating/switchover.md", "pg_replica switchover --candidate db2"],
  failover: ["operating/switchover.md#failing-over", "pg_replica failover --candidate db2"],
  pause: ["operating/switchover.md#pausing-automatic-failover", "pg_replica pause"],
  resume: ["operating/switchover.md#pausing-automatic-failover", "pg_replica resume"],
  maintenance: ["operating/nodes.md#maintenance", "pg_replica maintenance on db2"],
  add: ["operating/nodes.md#adding-a-node", "pg_replica add 'host=10.0.0.4 user=postgres'"],
  remove: ["operating/nodes.md#removing-a-node", "pg_replica remove db3"],
  flush: ["reference/restarts.md#scheduled-restarts", "pg_replica flush restart db2"],
  reload: ["operating/restarts.md#reloading", "pg_replica reload db2"],
  reinit: ["operating/nodes.md#damaged-data", "pg_replica reinit db3 --wait"],
  restart: ["operating/restarts.md#restarting", "pg_replica restart --rolling --pending"],
  "operation list": ["operating/operations.md", "pg_replica operation list"],
  "operation show": ["operating/operations.md", "pg_replica operation show --wait"],
  "operation cancel": ["operating/operations.md#canceling", "pg_replica operation cancel"],
  "demote-cluster": [
    "operating/standby-clusters.md#swapping-roles",
    "pg_replica demote-cluster --upstream dr1,dr2,dr3",
  ],
  "promote-cluster": ["operating/standby-clusters.md", "pg_replica promote-cluster --dry-run"],
  "set-upstream": [
    "operating/standby-clusters.md#changing-the-upstream",
    "pg_replica set-upstream --upstream db1,db2,db3",
  ],
  "config show": ["operating/parameters.md", "pg_replica config show --node db2"],
  "config set": ["operating/parameters.md", "pg_replica config set work_mem=64MB name=orders"],
  "config unset": ["operating/parameters.md", "pg_replica config unset work_mem"],
  "config allow": ["operating/parameters.md", "pg_replica config allow 10.0.1.0/24 --user app --database orders"],
  "config edit": ["operating/parameters.md", "pg_replica config edit"],
  "config apply": [
    "operating/parameters.md#keeping-the-configuration-in-a-file",
    "pg_replica config apply cluster.yml",
  ],
  "config diff": ["operating/parameters.md", "pg_replica config diff 3 4"],
  "config history": ["operating/parameters.md", "pg_replica config history"],
  "config rollback": ["operating/parameters.md", "pg_replica config rollback 3"],
  "config check": ["operating/monitoring.md#readiness-checks", "pg_replica config check -D /srv/pgdata"],
  "config import-patroni": [
    "setup/migration.md#moving-by-hand",
    "patronictl show-config | pg_replica config import-patroni - patroni.yml > cluster.yml",
  ],
  setup: ["setup/install.md", "pg_replica setup --name orders", "pg_replica setup --join TOKEN"],
  leave: ["operating/leaving.md", "pg_replica leave --dry-run"],
  "token create": ["setup/install.md#join-tokens", "pg_replica token create --uses 2 --ttl 10min"],
  "token list": ["setup/install.md#join-tokens", "pg_replica token list"],
  "token revoke": ["setup/install.md#join-tokens", "pg_replica token revoke ID"],
  "certificate renew": ["reference/credentials.md#certificates-issued-by-setup", "pg_replica certificate renew"],
  init: [
    "setup/manual.md",
    "pg_replica init -D /srv/pgdata --node-id db1 --peers db1=10.0.0.1,db2=10.0.0.2,db3=10.0.0.3 --secret-file /srv/cluster.secret --pwfile /srv/password",
  ],
  join: [
    "setup/manual.md#4-join-the-other-nodes",
    "pg_replica join -D /srv/pgdata --node-id db2 --peers db1=10.0.0.1,db2=10.0.0.2,db3=10.0.0.3 --secret-file /srv/cluster.secret --from 10.0.0.1",
  ],
  discover: [
    "reference/failure-modes.md#losing-the-first-node",
    "pg_replica discover --first --node-id db1 --peers db1=10.0.0.1,db2=10.0.0.2,db3=10.0.0.3 --secret-file /srv/cluster.secret",
  ],
  prepare: ["reference/rejoin.md", "pg_replica prepare -D /srv/pgdata"],
  supervise: ["setup/install.md#without-systemd", "pg_replica supervise -D /srv/pgdata --log /srv/pgdata.log"],
  witness: [
    "operating/nodes.md#witnesses",
    "pg_replica witness --state-dir /srv/witness --node-id db3 --peers db1=10.0.0.1,db2=10.0.0.2,db3=10.0.0.3 --secret-file /srv/cluster.secret",
  ],
  "confirm-move": ["operating/nodes.md#moving-to-new-disks", "pg_replica confirm-move -D /srv/pgdata"],
  "confirm-copy": ["operating/nodes.md#snapshots-and-cloned-machines", "pg_replica confirm-copy --address 10.1.0.7"],
  "force-quorum": [
    "operating/troubleshooting.md#the-majority-is-permanently-lost",
    "pg_replica force-quorum -D /srv/pgdata --dry-run",
  ],
  haproxy: ["reference/haproxy.md", "pg_replica haproxy > /etc/haproxy/haproxy.cfg && systemctl reload haproxy"],
  demo: ["quickstart.md#the-demo", "pg_replica demo --failover"],
  report: [
    "operating/troubleshooting.md#asking-for-help",
    "pg_replica report -D /srv/pgdata --log /var/log/postgresql/postgresql-15-main.log",
  ],
  completion: ["reference/packages.md#contents", "source <(pg_replica completion bash)"],
  "install-extension": ["setup/packages.md#installing-with-npm", "pg_replica install-extension --units"],
};

/** Call this after all commands have been added. A group of commands shows the examples of its first one. */
export function addExamples(parent: Command, prefix = ""): void {
  for (const command of parent.commands) {
    const name = prefix + command.name();
    const [first] = command.commands;
    command.addHelpText("after", () => describe(first === undefined ? name : `${name} ${first.name()}`));
    addExamples(command, `${name} `);
  }
}

function describe(name: string): string {
  const entry = core[name] ?? cliFeatures.parts.find(({ examples }) => name in examples)?.examples[name];
  if (entry === undefined) return "";
  const [section, ...lines] = entry;
  return ["", ...lines.map((line) => `Example: ${line}`), `Manual: docs/${section}`].join("\n");
}
