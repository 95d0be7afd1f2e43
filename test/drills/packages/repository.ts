// A folder of releases from scripts/release.sh, signed with a throwaway key, and a web server for it.
import { type ChildProcess, execFile, execFileSync, fork } from "node:child_process";
import { once } from "node:events";
import { createReadStream, mkdirSync, mkdtempSync, rmSync, statSync } from "node:fs";
import { createServer, type Server } from "node:http";
import type { AddressInfo, Server as Listener } from "node:net";
import { dirname, join, normalize } from "node:path";
import { fileURLToPath } from "node:url";
import { promisify } from "node:util";
import { cache, execute, shell } from "./machine.js";

/** Writes a new secret key to `file`. */
export async function createKey(file: string, passphrase = ""): Promise<void> {
  const script = `export GNUPGHOME=$(mktemp -d); trap 'gpgconf --kill gpg-agent; rm -rf "$GNUPGHOME"' EXIT
    echo s2k-count 65536 >"$GNUPGHOME/gpg-agent.conf"
    options=(--batch --quiet --pinentry-mode loopback --passphrase "$2")
    gpg "\${options[@]}" --quick-generate-key 'throwaway key' ed25519 sign never
    gpg "\${options[@]}" --armor --export-secret-keys >"$1"`;
  await promisify(execFile)("bash", ["-euc", script, "bash", file, passphrase]);
}

/** conda-forge's Node.js. The machine's own may lack the licence that a package must include. */
export function testRuntime(): string {
  return dirname(dirname(execFileSync("scripts/test-tools/test-node.sh", { encoding: "utf8" }).trim()));
}

function buildOptions(revision: number): string[] {
  return ["--all", "--fast", `--release=${revision}`, `--runtime=${testRuntime()}`];
}

export class Repository {
  readonly #directory: string;
  readonly #servers: Server[] = [];
  #port = 0;

  private constructor() {
    mkdirSync(cache, { recursive: true });
    this.#directory = mkdtempSync(join(cache, "repository-"));
  }

  /** @param files packages whose revision names their release of Debian, as in 1.deb12 */
  static withPackages(files: readonly string[]): Promise<Repository> {
    return Repository.#create((repository) => createKey(repository.key), ["--no-build", ...files]);
  }

  /** Builds a complete release of the working tree, with this machine's PostgreSQL. */
  static withBuild(): Promise<Repository> {
    return Repository.#create((repository) => createKey(repository.key), buildOptions(1));
  }

  /** @param directory has the folder `public`, which is copied, and its key `secret.asc` */
  static copyOf(directory: string): Promise<Repository> {
    return Repository.#create(
      (repository) => execute(["cp", "-alT", directory, repository.#directory]),
      ["--no-build"],
    );
  }

  static async #create(fill: (repository: Repository) => Promise<unknown>, releaseArguments: readonly string[]) {
    const repository = new Repository();
    try {
      await fill(repository);
      const server = repository.#newServer();
      await once(server.listen(0, "127.0.0.1"), "listening");
      repository.#port = (server.address() as AddressInfo).port;
      await repository.#publish(releaseArguments);
      return repository;
    } catch (error) {
      repository.close();
      throw error;
    }
  }

  /** The base URL. It works on this machine, on machines that are not booted, and in the networks given to `serveIn`. */
  get url(): string {
    return `http://127.0.0.1:${this.#port}`;
  }

  get folder(): string {
    return join(this.#directory, "public");
  }

  get key(): string {
    return join(this.#directory, "secret.asc");
  }

  /** Also listens in the network namespace of the process `holder`, whose loopback interface must be up. */
  async serveIn(holder: ChildProcess): Promise<void> {
    const child = fork(fileURLToPath(new URL("./listener.js", import.meta.url)), [String(this.#port)], {
      execPath: "nsenter",
      execArgv: [`--net=/proc/${holder.pid}/ns/net`, process.execPath],
    });
    const exit = once(child, "exit");
    const [, listener] = await Promise.race([
      once(child, "message"),
      exit.then(() => Promise.reject(new Error(`could not listen on port ${this.#port} of a machine`))),
    ]);
    await once(this.#newServer().listen(listener as Listener), "listening");
    child.kill();
    await exit;
  }

  /** Returns a directory with the newest build of a package for a suite, which later releases leave alone. */
  async extract(suite: string, name: string): Promise<string> {
    const directory = mkdtempSync(join(this.#directory, "package-"));
    await execute(shell(`ln ${this.#newest(suite, name)} '${directory}'`));
    return directory;
  }

  /** Releases a package's files again under the next revision, and returns the new version. */
  async publishUpdate(suite: string, name: string): Promise<string> {
    const work = mkdtempSync(join(this.#directory, "update-"));
    const version = await execute(
      shell(`cd '${work}'; dpkg-deb --raw-extract ${this.#newest(suite, name)} files
        perl -pi -e 's/^(Version: .*-)(\\d+)/$1 . ($2 + 1)/e' files/DEBIAN/control
        dpkg-deb -Znone --build files update.deb >&2; dpkg-deb --field update.deb Version`),
    );
    await this.#publish(["--no-build", join(work, "update.deb")]);
    rmSync(work, { recursive: true });
    return version;
  }

  /** Builds the working tree again, under a higher revision. */
  async publishBuild(revision: number): Promise<void> {
    await this.#publish(buildOptions(revision));
  }

  close(): void {
    for (const server of this.#servers) server.close().closeAllConnections();
    rmSync(this.#directory, { recursive: true, force: true });
  }

  /** A shell expression for a package's file. */
  #newest(suite: string, name: string): string {
    return `"$(ls -v '${this.folder}/apt/pool/${suite}/${name}'_*.deb | tail -n 1)"`;
  }

  /** The packages of a test include whichever Node.js conda-forge has. */
  async #publish(releaseArguments: readonly string[]): Promise<void> {
    const options = ["--key", this.key, "--base-url", this.url, "--output", this.folder];
    await execute([
      "scripts/release.sh",
      "--skip-node-check",
      "--allow-system-pgbouncer",
      ...options,
      ...releaseArguments,
    ]);
  }

  #newServer(): Server {
    const server = createServer(({ url = "" }, response) => {
      const path = normalize(decodeURIComponent(url)).replace(/\/$/, "/index.html");
      const file = statSync(join(this.folder, path), { throwIfNoEntry: false });
      if (!file?.isFile()) response.writeHead(404, { "content-length": 0 }).end();
      else createReadStream(join(this.folder, path)).pipe(response.writeHead(200, { "content-length": file.size }));
    });
    this.#servers.push(server);
    return server.unref();
  }
}
