// The role's virtual IP address and postgres_exporter. Prometheus runs on the application's host.
import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { waitFor } from "../../harness/wait.js";
import type { Host, Site } from "./ansible-site.js";
import { type Machine, pollMs, timeoutMs } from "./machine.js";

/** The hosts that have the address, separated by commas. */
export async function holdersOf(site: Site, nodes: readonly Host[], address: string): Promise<string> {
  const shown = await Promise.all(nodes.map((host) => site.on(host).run(`ip -o address show to ${address}`)));
  return nodes.filter((_, at) => shown[at] !== "").join();
}

/** Takes dpkg's lock as an automatic upgrade does, and keeps it for a while after the role has begun to try an installation. */
export async function imitateUpgrade(machine: Machine): Promise<void> {
  const script = `import fcntl, os, time
lock = open("/var/lib/dpkg/lock-frontend", "w"); fcntl.lockf(lock, fcntl.LOCK_EX)
os.system("journalctl --follow --lines=0 | grep -q 'apt_trial.*Invoked'"); time.sleep(15)`;
  await machine.run(`cat > /run/upgrade.py <<'END'\n${script}\nEND\nsystemd-run python3 /run/upgrade.py`);
}

/** Makes the machine's mirror offer that version of a package. */
export async function offerVersion(machine: Machine, name: string, version: string): Promise<void> {
  await machine.run(`sed -i '/^Package: ${name}$/,/^$/s/^Version: .*/Version: ${version}/' /srv/debian/Packages
    apt-get -qq update`);
}

export class Prometheus {
  private constructor(private readonly machine: Machine) {}

  static async start(machine: Machine, addresses: readonly string[]): Promise<Prometheus> {
    const job = (name: string, port: number) => ({
      job_name: name,
      static_configs: [{ targets: addresses.map((address) => `${address}:${port}`) }],
    });
    const config = {
      global: { scrape_interval: "5s", evaluation_interval: "5s" },
      rule_files: ["alerts.yaml"],
      scrape_configs: [job("pg_replica", 8008), job("postgres", 9187)],
    };
    await machine.run(`apt-get install -y --no-install-recommends prometheus
      echo '${JSON.stringify(config)}' > /etc/prometheus/prometheus.yml
      cat > /etc/prometheus/alerts.yaml <<'END'\n${readFileSync("packaging/grafana/alerts.yaml", "utf8")}\nEND
      systemctl restart prometheus`);
    return new Prometheus(machine);
  }

  /** Returns the labels of the series that match. */
  async query(expression: string): Promise<string[]> {
    const url = `http://127.0.0.1:9090/api/v1/query?query=${encodeURIComponent(expression)}`;
    const fetch = `import urllib.request; print(urllib.request.urlopen("${url}").read().decode())`;
    const { data } = JSON.parse(await this.machine.run(`python3 -c '${fetch}'`));
    return data.result.map(({ metric }: { metric: object }) => JSON.stringify(metric));
  }

  /** Waits until every exporter has worked for half a minute and no alert is pending. None may ever have fired. */
  async expectQuiet(nodes: number): Promise<void> {
    const working = `min_over_time(pg_up[30s]) == 1 and max_over_time(pg_exporter_last_scrape_error[30s]) == 0
      and count_over_time(pg_up[30s]) > 3`;
    const isQuiet = async () => {
      const problems = await this.query("ALERTS or up == 0 or pg_scrape_collector_success == 0");
      const exporters = await this.query(working);
      return (problems.length === 0 && exporters.length === nodes) || `${problems}; working: ${exporters}`;
    };
    await waitFor("Prometheus to be quiet", isQuiet, timeoutMs, 4 * pollMs);
    assert.deepEqual(await this.query('count_over_time(ALERTS{alertstate="firing"}[1h])'), []);
  }
}
