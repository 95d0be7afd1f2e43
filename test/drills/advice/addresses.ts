// Scenarios in which the machines' addresses, names and interfaces change.
import assert from "node:assert/strict";
import { waitFor } from "../../harness/wait.js";
import { ip } from "../../lab/namespaces.js";
import { asApplication } from "../packages/application-host.js";
import { pollMs, timeoutMs } from "../packages/machine.js";
import { sql, waitForOutput } from "../packages/node.js";
import { type Cluster, findRoles } from "./cluster.js";
import { followAdvice, waitForDiagnosis } from "./follow-advice.js";
import type { Host } from "./host.js";
import type { Scenario } from "./scenario.js";

/** An address in the same network that no machine of the drill has had. */
function nextAddress({ nodes, app }: Cluster): string {
  const numbers = [...nodes, app].map(({ address }) => Number(address.split(".").at(-1)));
  return app.address.replace(/\d+$/, String(Math.max(100, ...numbers) + 1));
}

/** The proxies also serve on the host's own address, as they do for applications in containers. */
async function bindProxies({ app }: Cluster): Promise<void> {
  await app.run(`pg_replica proxy setup --bind 127.0.0.1,${app.address} --address ${app.address}`);
}

async function checkAndUnbindProxies({ app, application }: Cluster): Promise<void> {
  for (const port of [5000, 6432]) {
    const url = application.url.replace("127.0.0.1:5000", `${app.address}:${port}`).replace("verify-full", "verify-ca");
    const connects = () => asApplication(app.network, app.machine.fromOutside(url), "SELECT").then(() => true);
    await waitFor(`a login at ${url}`, connects, timeoutMs, pollMs);
  }
  await app.run("pg_replica proxy setup --bind 127.0.0.1 --address 127.0.0.1");
}

export const newAddress = {
  name: "new-address",
  title: "the primary's machine gets a new address while it runs",
  async run(cluster: Cluster) {
    const { primary, standbys } = await findRoles(cluster);
    await primary.changeAddress(nextAddress(cluster));
    await waitForDiagnosis(standbys[0], /no longer has/);
    return followAdvice(cluster, { startsOn: standbys[0] });
  },
} satisfies Scenario;

export const newProxyAddress: Scenario = {
  name: "new-proxy-address",
  title: "the application's host gets a new address, while its proxies listen on the old one",
  async run(cluster) {
    await bindProxies(cluster);
    await cluster.app.changeAddress(nextAddress(cluster));
    await waitForDiagnosis(cluster.app, /no longer has/);
    const commands = await followAdvice(cluster, { startsOn: cluster.app });
    await checkAndUnbindProxies(cluster);
    return commands;
  },
};

/** It leaves the machines in a network in which `MachineRoom` cannot add any. */
export const newNetwork: Scenario = {
  name: "new-network",
  title: "all machines start in another network",
  async run(cluster) {
    const { nodes, app, application } = cluster;
    const [first = assert.fail()] = nodes;
    const hosts = [...nodes, app];
    application.allowLossOfLastCommits();
    await Promise.all(hosts.map((host) => host.powerOff()));
    for (const host of hosts) {
      await host.changeAddress(host.address.replace("10.77.", "10.78."));
      await host.boot();
    }
    await waitForDiagnosis(first, /no longer has/);
    // Only the operator knows where the other machines are.
    const values = Object.fromEntries(nodes.map(({ name, address }) => [`${name}=ADDRESS`, `${name}=${address}`]));
    return followAdvice(cluster, { values: { ...values, HOST: first.address }, chooses: /--node-address/ });
  },
};

export const renamedHosts: Scenario = {
  name: "renamed-hosts",
  title: "three machines get new host names, and one of them also a new address",
  async run(cluster) {
    const { primary, standbys } = await findRoles(cluster);
    const [moved] = standbys;
    await primary.run(`hostname ${rename(primary)}`);
    await moved.powerOff();
    await moved.changeAddress(nextAddress(cluster));
    await cluster.app.powerOff();
    for (const host of [moved, cluster.app]) {
      rename(host);
      await host.boot();
    }
    await waitForDiagnosis(moved, /may be a copy/);
    const commands = await followAdvice(cluster, { chooses: /^pg_replica setup --address/ });
    assert.doesNotMatch(await primary.run("pg_replica doctor"), /no longer follows/);
    return commands;
  },
};

function rename(host: Host): string {
  host.hostname = `new-${host.name}`;
  return host.hostname;
}

export const lateInterface: Scenario = {
  name: "late-interface",
  title: "the interfaces of the primary and of the application's host come up after their services",
  async run(cluster) {
    const { app, application } = cluster;
    const { primary } = await findRoles(cluster);
    // A server or a pooler that listens on all addresses does not notice when one appears.
    await sql(primary.machine, `ALTER SYSTEM SET listen_addresses = 'localhost,${primary.address}'`);
    await bindProxies(cluster);
    application.allowLossOfLastCommits();
    for (const host of [primary, app]) {
      await host.powerOff();
      await ip(host.network, ["address flush dev eth0 scope global", "link set eth0 down"]);
      await host.boot();
    }
    await waitForDiagnosis(primary, /Bring up the network interface/);
    await waitForDiagnosis(app, /check this host's network/);
    await waitForOutput(app.machine, "systemctl is-active pg_replica-pgbouncer-6432", /^active/);
    for (const host of [primary, app]) {
      await ip(host.network, ["link set eth0 up"]);
      await host.changeAddress(host.address);
    }
    const commands = await followAdvice(cluster);
    await checkAndUnbindProxies(cluster);
    await sql(primary.machine, "ALTER SYSTEM RESET listen_addresses");
    await primary.run("systemctl restart pg_replica");
    return [...commands, ...(await followAdvice(cluster))];
  },
};
