// The witness of a run with --witness, as a host that can fail.
import type { ChildProcess } from "node:child_process";
import { once } from "node:events";
import { appendFileSync } from "node:fs";
import { join } from "node:path";
import type { DemoCluster, DemoHost } from "../../src/cli/demo/demo-cluster.js";
import { freePort } from "../../src/cli/demo/free-ports.js";
import { signal } from "../signal.js";

export const witnessName = "w";

export class Witness {
  readonly name = witnessName;
  readonly logFile: string;
  readonly #cluster: DemoCluster;
  readonly #host: DemoHost;
  readonly #raftPort: number;
  #process: ChildProcess | null = null;

  private constructor(cluster: DemoCluster, host: DemoHost, raftPort: number) {
    this.#cluster = cluster;
    this.#host = host;
    this.#raftPort = raftPort;
    this.logFile = join(cluster.directory, `${this.name}.log`);
  }

  /** Nothing runs until `startHost()`. The witness stops with the cluster. */
  static async create(cluster: DemoCluster, host: DemoHost = { address: "127.0.0.1" }): Promise<Witness> {
    return new Witness(cluster, host, await freePort());
  }

  startHost(): void {
    const cluster = this.#cluster;
    const { address, pgdata = join(cluster.directory, this.name) } = this.#host;
    const members = [...cluster.nodes, { name: this.name, address, raftPort: this.#raftPort }];
    const peers = members.map((member) => `${member.name}=${member.address}:${member.raftPort}`);
    const args = [
      ...["witness", "--state-dir", pgdata, "--node-id", this.name, "--peers", peers.join(",")],
      ...["--raft-port", String(this.#raftPort), "--listen-addresses", address],
      ...["--http-port", "0", "--secret-file", cluster.secretFile],
    ];
    this.#process = cluster.spawn(args, "pipe", this.#host);
    for (const output of [this.#process.stdout, this.#process.stderr]) {
      output?.on("data", (data: Buffer) => appendFileSync(this.logFile, data));
    }
  }

  async killHost(): Promise<void> {
    const child = this.#process;
    this.#process = null;
    if (child?.pid === undefined || child.exitCode !== null || child.signalCode !== null) return;
    signal(-child.pid, "SIGKILL");
    await once(child, "close");
  }
}
