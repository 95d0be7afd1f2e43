// For --rotate: nodes with the credentials of `setup`, and a rotation of all of them during each round's faults.
import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { randomBytes } from "node:crypto";
import { mkdirSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { credentialsDirectory, credentialFiles as files } from "../../src/agent/adapters/provisioning/files.js";
import type { DemoCluster, DemoHost } from "../../src/cli/demo/demo-cluster.js";
import { createAuthority, createRequest, generateKey, issueCertificate } from "../../src/transport/pki.js";
import { account } from "../harness/installation.js";
import { duringOperation } from "./operation.js";

const role = "replicator";

export class Rotations {
  readonly #directory: string;
  #cluster!: DemoCluster;

  constructor(directory: string) {
    this.#directory = join(directory, "credentials");
  }

  /** The path of the credentials is fixed, so each node's processes see a /var/lib of their own. */
  withOwnFiles(name: string, host: DemoHost): DemoHost {
    const mount = [
      "unshare",
      "--mount",
      "sh",
      "-ec",
      'mount --bind "$0" /var/lib; exec "$@"',
      join(this.#directory, name),
    ];
    return {
      ...host,
      enter: (user) => [...mount, ...(host.enter?.(user) ?? assert.fail("--rotate needs namespaces"))],
    };
  }

  nodeArguments(name: string): string[] {
    const { address, port } = this.#cluster.node(name);
    const tls = `sslmode=verify-full sslrootcert=${files.ca} sslcert=${files.cert} sslkey=${files.key}`;
    const settings = { ssl: "on", ssl_cert_file: files.cert, ssl_key_file: files.key, ssl_ca_file: files.ca };
    return [
      ...[
        "--advertise-dsn",
        `host=${address} port=${port} user=postgres dbname=postgres passfile=${files.passwords} ${tls}`,
      ],
      ...["--secret-file", files.secret, "--replication-user", role],
      ...["--tls-cert-file", files.cert, "--tls-key-file", files.key, "--tls-ca-file", files.ca],
      ...Object.entries(settings).flatMap(([setting, value]) => ["--set", `${setting}=${value}`]),
    ];
  }

  /** Call before the cluster starts. */
  async createFiles(cluster: DemoCluster): Promise<void> {
    this.#cluster = cluster;
    const [caKey, secret, password] = [generateKey(), randomBytes(32).toString("hex"), randomBytes(24).toString("hex")];
    let ca: string | undefined;
    for (const { name, address: host } of cluster.nodes) {
      const at = (file: string) => this.#path(name, file);
      const write = (file: string, text: string) => writeFileSync(at(file), text, { mode: 0o600 });
      mkdirSync(at(credentialsDirectory), { recursive: true });
      write(files.caKey, caKey);
      ca ??= await createAuthority(at(files.caKey));
      write(files.ca, ca);
      write(files.key, generateKey());
      const request = await createRequest(at(files.key));
      write(
        files.cert,
        await issueCertificate({ ca: at(files.ca), caKey: at(files.caKey) }, request, { name, host, hasServer: true }),
      );
      write(files.secret, `${secret}\n`);
      write(files.passwords, `*:*:*:${role}:${password}\n*:*:*:${cluster.user}:${cluster.password}\n`);
      write(files.cluster, JSON.stringify({ replicationUser: role, issuesCertificates: true, peers: [] }));
    }
    if (account !== null) execFileSync("chown", ["-R", `${account.uid}:${account.gid}`, this.#directory]);
  }

  /** Starts `faults` once the rotation has begun. The rotation must succeed without help, and replace everything. */
  async during(faults: () => Promise<void>): Promise<void> {
    const cluster = this.#cluster;
    const [first] = cluster.nodes;
    assert(first !== undefined);
    const before = this.#contents(first.name);
    const args = ["rotate", "all", "--confirm", "--yes", "--timeout", "120"];
    const { status, failure } = await duringOperation(cluster, args, faults);
    assert.equal(status, "succeeded", `the rotation failed: ${failure?.message}`);
    const after = this.#contents(first.name);
    assert(
      after.every((text, at) => text !== before[at]),
      "the rotation has left a credential as it was",
    );
    for (const { name } of cluster.nodes)
      assert(
        this.#contents(name).join() === after.join(),
        `node ${name} has other credentials than node ${first.name}`,
      );
  }

  #contents(name: string): string[] {
    return [files.secret, files.passwords, files.ca, files.caKey].map((file) =>
      readFileSync(this.#path(name, file), "utf8"),
    );
  }

  #path(name: string, file: string): string {
    return join(this.#directory, name, file.replace("/var/lib", ""));
  }
}
