// A server that acts on the outside world by itself, and notes each act in a file.
import { execFileSync } from "node:child_process";
import { once } from "node:events";
import { appendFileSync, readFileSync, writeFileSync } from "node:fs";
import { connect, createServer } from "node:net";
import { join } from "node:path";
import { fileURLToPath } from "node:url";
import { renderConfig } from "../../../src/features/backups/adapters/config-file.js";
import { archiveNow } from "../../../src/features/backups/tasks/archive-now.js";
import { pgbackrest } from "../../../src/features/backups/tasks/pgbackrest.js";
import { pgConfig } from "../../harness/installation.js";
import { Server } from "../../harness/server.js";
import { waitFor } from "../../harness/wait.js";

const source = fileURLToPath(new URL("../../../../test/integration/backups/scheduler.c", import.meta.url));

export class ActiveServer extends Server {
  readonly location = join(this.directory, "repo");
  readonly repository = { configFile: join(this.directory, "pgbackrest.conf") };
  readonly #trace = join(this.directory, "trace");
  readonly #publisher = createServer((socket) => {
    appendFileSync(this.#trace, "subscription\n");
    socket.destroy();
  });

  /** What this server or a copy has done since `createBackupAndCrash` returned. */
  acts(): string[] {
    return [...new Set(readFileSync(this.#trace, "utf8").match(/.+/g))].sort();
  }

  async createBackupAndCrash(): Promise<void> {
    const { directory, pgdata, port, repository, location } = this;
    const library = join(directory, "scheduler.so");
    const flags = [
      "-shared",
      "-fPIC",
      "-D_GNU_SOURCE",
      `-I${pgConfig("--includedir-server")}`,
      `-I${pgConfig("--includedir")}`,
    ];
    execFileSync("cc", [...flags, `-DTRACE="${this.#trace}"`, `-DLIBRARY="${library}"`, "-o", library, source]);
    await once(this.#publisher.listen(join(directory, ".s.PGSQL.1")).unref(), "listening");
    const settings = { location, stanza: "main", options: { "repo1-path": location } };
    const config = renderConfig(settings, { pgdata, port, socketDirectory: directory }, join(directory, "work"));
    writeFileSync(repository.configFile, `${config}pg1-user=postgres\n`);
    const note = (act: string) => `echo ${act} >>${this.#trace}`;
    await this.initdb(["--wal-segsize=1"], {
      shared_preload_libraries: library,
      archive_mode: "on",
      archive_command: `${note("archiver")}; pgbackrest --config=${repository.configFile} --stanza=main archive-push %p`,
      archive_cleanup_command: note("archive_cleanup_command"),
      recovery_end_command: note("recovery_end_command"),
    });
    await pgbackrest(repository, ["stanza-create", "--no-online"]);
    await this.start();
    await this.query(`CREATE SUBSCRIPTION s CONNECTION 'host=${directory} port=1' PUBLICATION p WITH (connect = false);
      ALTER SUBSCRIPTION s ENABLE`);
    await pgbackrest(repository, ["backup", "--type=full"]);
    await this.query(`CREATE FUNCTION write_record() RETURNS void LANGUAGE c AS '${library}'; SELECT write_record()`);
    await archiveNow(this.dsn);
    await waitFor("the original to act", () => this.acts().join() === "archiver,scheduler,subscription");
    await this.stop("immediate");
    // Connections are accepted in order, so none of the original's is noted after this one.
    await once(connect(join(directory, ".s.PGSQL.1")).resume(), "close");
    writeFileSync(this.#trace, "");
  }

  override async destroy(): Promise<void> {
    this.#publisher.close();
    await super.destroy();
  }
}
