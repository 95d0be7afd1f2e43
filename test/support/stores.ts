// Real services for a backup repository. Each listens on the loopback address, and runs as the servers' user.
import { type ChildProcess, execFileSync, spawn } from "node:child_process";
import { createHmac, randomBytes } from "node:crypto";
import { once } from "node:events";
import { existsSync, mkdirSync, readFileSync, writeFileSync } from "node:fs";
import { connect } from "node:net";
import { dirname, join } from "node:path";
import { freePort } from "../../src/cli/demo/free-ports.js";
import { account, osUser, own, runTool } from "../harness/installation.js";
import { waitFor } from "../harness/wait.js";

const host = "127.0.0.1";

export class Service {
  #process: ChildProcess | undefined;

  constructor(
    private readonly port: number,
    private readonly command: readonly string[],
    private readonly environment: Readonly<Record<string, string>> = {},
  ) {}

  async start(): Promise<void> {
    const [program = "", ...args] = this.command;
    const env = { ...process.env, ...this.environment };
    this.#process = spawn(program, args, { ...account, env, cwd: "/", stdio: ["ignore", "ignore", "inherit"] });
    await once(this.#process, "spawn");
    const isListening = async () => {
      const socket = connect(this.port, host);
      await once(socket, "connect").finally(() => socket.destroy());
      return true;
    };
    await waitFor(`${program} to listen`, isListening, 120_000);
  }

  /** Makes the service hang, or lets it go on. */
  signal(signal: "SIGSTOP" | "SIGCONT"): void {
    this.#process?.kill(signal);
  }

  async stop(): Promise<void> {
    this.signal("SIGCONT");
    if (this.#process?.kill()) await once(this.#process, "exit");
  }
}

export interface Store {
  readonly service: Service;
  /** The options of pg_replica that name the repository. */
  readonly repository: readonly string[];
  /** What no output may contain. */
  readonly secrets: readonly string[];
}

function installed(script: string): string {
  const path = execFileSync(script, ["--where"], { encoding: "utf8" }).trim();
  if (!existsSync(path)) throw new Error(`${path} is missing; run ${script}`);
  return path;
}

function writeLines(path: string, ...lines: string[]): string {
  writeFileSync(path, `${lines.join("\n")}\n`);
  own(path);
  return path;
}

const asOptions = (...options: string[]) => options.flatMap((option) => ["--option", option]);

/** Creates a certificate for the loopback address, which is its own CA. */
export function createCertificate(directory: string): { certificate: string; tlsKey: string } {
  const [certificate, tlsKey] = [join(directory, "store.crt"), join(directory, "store.key")];
  const subject = ["-subj", "/CN=localhost", "-addext", `subjectAltName=DNS:localhost,IP:${host}`];
  const newKey = ["-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:prime256v1", "-nodes", "-keyout", tlsKey];
  execFileSync("openssl", ["req", "-x509", ...newKey, ...subject, "-out", certificate], { ...account, stdio: "pipe" });
  return { certificate, tlsKey };
}

export interface S3Store extends Store {
  readonly port: number;
  /** The directory that has the files of the bucket "bucket". */
  readonly bucket: string;
  /** Gives the clients another secret. The service accepts the last of `secrets`. */
  useSecret(secret: string): void;
}

export async function startS3(directory: string): Promise<S3Store> {
  const [rclone, port] = [installed("scripts/rclone.sh"), await freePort()];
  const [key, secret] = ["test-access-key", "test-secret-key"];
  const [root, keys] = [join(directory, "s3"), join(directory, "s3-keys")];
  const { certificate, tlsKey } = createCertificate(directory);
  mkdirSync(join(root, "bucket"), { recursive: true });
  for (const path of [root, join(root, "bucket")]) own(path);
  const access = [
    "--addr",
    `${host}:${port}`,
    "--auth-key",
    `${key},${secret}`,
    "--cert",
    certificate,
    "--key",
    tlsKey,
  ];
  const flags = ["--config", "", "--cache-dir", join(directory, "s3-cache"), "--log-file", "/dev/null"];
  const store: S3Store = {
    port,
    bucket: join(root, "bucket"),
    service: new Service(port, [rclone, "serve", "s3", ...flags, ...access, root]),
    repository: [
      ...["--repo", "s3://bucket/orders", "--endpoint", `https://localhost:${port}`],
      ...[...asOptions(`repo1-storage-ca-file=${certificate}`), "--options-file", keys],
    ],
    secrets: [key, secret],
    useSecret: (given) => void writeLines(keys, `repo1-s3-key=${key}`, `repo1-s3-key-secret=${given}`),
  };
  store.useSecret(secret);
  await store.service.start();
  return store;
}

export interface SftpStore extends Store {
  readonly port: number;
  /** Makes the clients know the server by one of the keys, or by none. */
  knowHostBy(key: "host" | "stranger" | null): void;
  /** Makes the server accept only this key. The clients have "client". */
  authorize(key: "client" | "stranger"): void;
}

export async function startSftp(directory: string): Promise<SftpStore> {
  const [sshd, port] = [installed("scripts/test-tools/sshd.sh"), await freePort()];
  const file = (name: string) => join(directory, name);
  const passphrase = "passphrase-of-the-key";
  for (const [name, secret] of Object.entries({ host: "", stranger: "", client: passphrase }))
    await runTool(join(dirname(sshd), "ssh-keygen"), [
      "-q",
      "-t",
      "ed25519",
      "-a",
      "1",
      "-N",
      secret,
      "-f",
      file(name),
    ]);
  const publicKey = (name: string) => readFileSync(file(`${name}.pub`), "utf8").trim();
  const config = writeLines(
    file("sshd_config"),
    `ListenAddress ${host}:${port}`,
    `HostKey ${file("host")}`,
    `AuthorizedKeysFile ${file("authorized_keys")}`,
    "AuthenticationMethods publickey",
    "Subsystem sftp internal-sftp",
    "ForceCommand internal-sftp",
    "DisableForwarding yes",
    "PidFile none",
    "LogLevel FATAL",
    // The keys are below the shared temporary directory, and the tests fail to log in on purpose.
    "StrictModes no",
    "PerSourcePenalties no",
  );
  const store: SftpStore = {
    port,
    service: new Service(port, [sshd, "-D", "-e", "-f", config]),
    repository: [
      ...["--repo", `sftp://${osUser}@${host}:${port}${file("sftp")}`],
      ...asOptions(`repo1-sftp-private-key-file=${file("client")}`, `repo1-sftp-known-host=${file("known_hosts")}`),
      ...["--options-file", writeLines(file("sftp-keys"), `repo1-sftp-private-key-passphrase=${passphrase}`)],
    ],
    secrets: [passphrase],
    knowHostBy: (key) =>
      void writeLines(file("known_hosts"), key === null ? "" : `[${host}]:${port} ${publicKey(key)}`),
    authorize: (key) => void writeLines(file("authorized_keys"), publicKey(key)),
  };
  store.knowHostBy("host");
  store.authorize("client");
  await store.service.start();
  return store;
}

export interface AzureStore extends Store {
  /** Returns the options that replace the key. */
  withKey(key: string, ...more: string[]): string[];
  /** Returns a shared access signature for the container. */
  sign(): string;
}

export async function startAzure(directory: string): Promise<AzureStore> {
  const [azurite, port] = [installed("scripts/test-tools/azurite.sh"), await freePort()];
  const [name, key, container] = ["testaccount", randomBytes(32).toString("base64"), "backups"];
  const { certificate, tlsKey } = createCertificate(directory);
  const flags = ["--blobHost", host, "--blobPort", `${port}`, "--cert", certificate, "--key", tlsKey];
  // Azurite would otherwise report to Microsoft.
  const command = [process.execPath, azurite, "--disableTelemetry", "--silent", "--location", join(directory, "azure")];
  const service = new Service(port, [...command, ...flags], { AZURITE_ACCOUNTS: `${name}:${key}` });
  await service.start();
  const sign = () => {
    const [permissions, expiry, version] = ["racwdl", "2099-01-01T00:00:00Z", "2019-12-12"];
    const signed = [name, permissions, "b", "sco", "", expiry, "", "https", version, ""].join("\n");
    const sig = createHmac("sha256", Buffer.from(key, "base64")).update(signed).digest("base64");
    return String(
      new URLSearchParams({ sv: version, ss: "b", srt: "sco", sp: permissions, se: expiry, spr: "https", sig }),
    );
  };
  const creation = ["-fsS", "--noproxy", "*", "--cacert", certificate, "-X", "PUT", "-H", "Content-Length: 0"];
  execFileSync("curl", [...creation, `https://${host}:${port}/${name}/${container}?restype=container&${sign()}`]);
  let files = 0;
  const withKey = (given: string, ...more: string[]) => [
    "--options-file",
    writeLines(
      join(directory, `azure-keys-${files++}`),
      `repo1-azure-account=${name}`,
      `repo1-azure-key=${given}`,
      ...more,
    ),
  ];
  const repository = [
    ...["--repo", `azure://${container}/orders`, ...withKey(key)],
    ...asOptions(`repo1-storage-host=${host}`, `repo1-storage-port=${port}`, `repo1-storage-ca-file=${certificate}`),
  ];
  return { service, repository, secrets: [key], withKey, sign };
}
