/** A server without pg_replica, from the installation that --bindir selects. It has the settings of its data directory. */
import { join } from "node:path";
import { runTool } from "../../test/harness/installation.js";
import { type Place, Server, type Settings } from "../../test/harness/server.js";

export class StockServer extends Server {
  readonly #bindir: string;
  #starting: Promise<unknown> = Promise.resolve();
  #isDestroyed = false;

  constructor(place: Omit<Place, "ownsDirectory">, bindir: string) {
    super({ ...place, ownsDirectory: false });
    this.#bindir = bindir;
    this.program = join(bindir, "postgres");
  }

  /** Unlike `initFromBackup`, this leaves fsync and the other settings as they are on the source. */
  async copy(dsn: string, args: readonly string[] = []): Promise<void> {
    const options = ["-D", this.pgdata, "-d", dsn, "-c", "fast", "-X", "stream", ...args];
    await runTool(join(this.#bindir, "pg_basebackup"), options);
  }

  /** The settings go on the command line, so that copies of this server do not inherit them. */
  async launch(settings: Settings = {}): Promise<void> {
    if (this.#isDestroyed) throw new Error(`server ${this.name} has been stopped`);
    const options = Object.entries({ port: String(this.port), ...settings }).map(
      ([name, value]) => `-c ${name}='${value.replaceAll("'", "'\\''")}'`,
    );
    this.#starting = this.start(options);
    await this.#starting;
  }

  /** Ctrl-C can arrive during a start. */
  override async destroy(): Promise<void> {
    this.#isDestroyed = true;
    await Promise.allSettled([this.#starting]);
    await super.destroy();
  }
}
