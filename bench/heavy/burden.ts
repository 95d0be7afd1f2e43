/** The conditions that hold only while something is measured: slow flushes, the link's delay, and databases that come and go. */
import { ClusterWriter } from "../../src/cli/demo/cluster-writer.js";
import { describeError } from "../../src/control/errors.js";
import { major } from "../../test/harness/installation.js";
import { muteness } from "../../test/lab/cuts.js";
import type { Network } from "../../test/lab/network.js";
import type { SlowDisk } from "../../test/lab/slow-disk.js";
import type { Servers } from "../failover/subject.js";
import { deadlineMs, query } from "../scale/load.js";
import type { Conditions } from "./options.js";

export const hostNames = ["a", "b", "c"];
const cloneCheckEveryMs = 5000;

export class Burden {
  /** Of the client that copies databases. They are expected whenever a primary stops. */
  readonly errors: string[] = [];
  #copies = 0;

  constructor(
    private readonly conditions: Conditions,
    private readonly network: Network,
    private readonly disk: SlowDisk,
  ) {}

  /**
   * @param servers the databases come and go on whichever of them is the primary
   * @param changesTemplate after each copy, which makes PostgreSQL replay a base backup or a rewind of that time wrongly
   */
  async during<T>(servers: Servers, work: () => Promise<T>, changesTemplate = false): Promise<T> {
    const { databases, flushes, link } = this.conditions;
    const ways = hostNames.flatMap((name) => muteness(name, hostNames));
    const heal = link === 0 ? null : await this.network.worsen(ways, { loss: 0, delayMs: link / 2 });
    this.disk.slowDatabases(flushes);
    const copier = databases === 0 || servers.length === 0 ? null : this.#copier(servers, changesTemplate);
    copier?.start();
    try {
      return await work();
    } finally {
      this.disk.slowDatabases(0);
      await heal?.();
      await copier?.stop();
    }
  }

  #copier(servers: Servers, changesTemplate: boolean): ClusterWriter {
    return new ClusterWriter({
      table: "",
      servers,
      pauseMs: cloneCheckEveryMs,
      retryMs: 1000,
      attemptTimeoutMs: deadlineMs,
      perform: async (client, _, server) => {
        // The names are those of `fillServer`.
        const name = `d${2 + (this.#copies++ % (this.conditions.databases - 1))}`;
        const template = { ...servers.find((one) => one.name === server)?.config, database: "d1" };
        try {
          await client.query(`DROP DATABASE IF EXISTS ${name}`);
          await client.query(`CREATE DATABASE ${name} TEMPLATE d1 ${major >= 15 ? "STRATEGY file_copy" : ""}`);
          if (changesTemplate) await query(template, `INSERT INTO big VALUES (${this.#copies})`);
          return null;
        } catch (error) {
          this.errors.push(describeError(error));
          throw error;
        }
      },
    });
  }
}
