// Certificates, keys and a token for a cluster with mutual TLS between the agents, and HTTPS with protected reads.
import { randomBytes } from "node:crypto";
import { chmodSync, mkdirSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import type { DemoOptions } from "../../../src/cli/demo/demo-cluster.js";
import { Authority, type Certified } from "../../certificates.js";
import { own, temporaryDirectory } from "../../harness/installation.js";

export class SecureFiles {
  readonly directory = temporaryDirectory();
  /** Signs the nodes' certificates, for the agents' connections and for HTTP. */
  readonly nodes = new Authority();
  /** Signs the certificates of clients that may change the cluster over HTTP. */
  readonly clients = new Authority();
  readonly token = randomBytes(24).toString("hex");

  constructor(names: readonly string[]) {
    chmodSync(this.directory, 0o755);
    this.write("token", `${this.token}\n`);
    this.write("clients-ca.pem", this.clients.ca);
    for (const name of names) this.issue(name);
  }

  path(...parts: string[]): string {
    return join(this.directory, ...parts);
  }

  /** Readable by the servers' user and nobody else. */
  write(path: string, text: string): void {
    const file = this.path(path);
    writeFileSync(file, text, { mode: 0o600 });
    own(file);
  }

  /** A certificate for `name`, where its node looks for it. */
  issue(name: string, days = 365): Certified {
    const certified = this.nodes.issueFor(days, `DNS:${name}`, "IP:127.0.0.1");
    mkdirSync(this.path(name), { recursive: true });
    this.write(`${name}/cert.pem`, certified.cert);
    this.write(`${name}/key.pem`, certified.key);
    this.write(`${name}/ca.pem`, certified.ca);
    return certified;
  }

  /** For `useCluster`. */
  options(): Partial<DemoOptions> {
    return {
      settings: {
        "pg_replica.http_protect_reads": "on",
        "pg_replica.http_token_file": this.path("token"),
        "pg_replica.http_tls_ca_file": this.path("clients-ca.pem"),
      },
      moreArguments: (name) => {
        const file = (end: string) => this.path(name, `${end}.pem`);
        return [
          ...["--tls-cert-file", file("cert"), "--tls-key-file", file("key"), "--tls-ca-file", file("ca")],
          ...["--set", `pg_replica.http_tls_cert_file=${file("cert")}`],
          ...["--set", `pg_replica.http_tls_key_file=${file("key")}`],
        ];
      },
    };
  }

  close(): void {
    this.nodes.close();
    this.clients.close();
    rmSync(this.directory, { recursive: true, force: true });
  }
}
