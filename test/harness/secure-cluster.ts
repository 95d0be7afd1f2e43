// Gives a test cluster the security that `setup` configures: TLS for agents and servers, and a replication role.
import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { DemoCluster, type DemoNode } from "../../src/cli/demo/demo-cluster.js";
import { withReplicationRules } from "../../src/cli/setup/node-flags.js";
import { createAuthority, createRequest, generateKey, issueCertificate } from "../../src/transport/pki.js";
import { own } from "./installation.js";

export const replicationUser = "replicator";

/** The folders and files of test/integration whose clusters keep the defaults of `init`, by reason. */
const plain: Readonly<Record<string, readonly string[]>> = {
  "choose their own credentials or roles": ["security", "config/administration", "archive/backups"],
  "check messages about pg_hba.conf or TLS": ["config/cluster-config", "interfaces/doctor", "switchover/admission"],
  "start a witness that has only the secret": [
    "failover/witness",
    "config/debian-layout",
    "interfaces/surfaces",
    "sites/sites",
  ],
  "name or configure nodes by hand": ["membership/add-node", "membership/moved", "rejoin/clone-command"],
  "copy the data into a cluster without these certificates": ["sites/standby-cluster", "sites/standby-failover"],
  "run other releases or programs, and have not been adapted": ["backups", "clients", "upgrade", "interfaces/page"],
};

/** The files in those folders whose clusters are secure. */
const adapted = [
  "backups/s3",
  "clients/proxy-sessions",
  "clients/routing",
  "upgrade/from-0.10.0",
  "upgrade/replaced-files",
];

export function needsPlainCluster(testFile: string): boolean {
  const isIn = (name: string) => ["/", ".test."].some((end) => testFile.includes(`/integration/${name}${end}`));
  return Object.values(plain).flat().some(isIn) && !adapted.some(isIn);
}

export class SecureCluster extends DemoCluster {
  readonly #authority = { ca: join(this.directory, "ca.crt"), caKey: join(this.directory, "ca.key") };

  #filesOf({ name }: DemoNode): { readonly cert: string; readonly key: string } {
    return { cert: join(this.directory, `${name}.crt`), key: join(this.directory, `${name}.key`) };
  }

  override async makeFiles(): Promise<void> {
    await super.makeFiles();
    const { ca, caKey } = this.#authority;
    store(caKey, generateKey());
    store(ca, await createAuthority(caKey));
    for (const node of this.nodes) {
      const { cert, key } = this.#filesOf(node);
      store(key, generateKey());
      const subject = { name: node.name, host: node.address, hasServer: true };
      store(cert, await issueCertificate(this.#authority, await createRequest(key), subject));
    }
  }

  override nodeArguments(node: DemoNode): string[] {
    const [{ ca }, { cert, key }] = [this.#authority, this.#filesOf(node)];
    const tls = `sslmode=verify-full sslrootcert=${ca} sslcert=${cert} sslkey=${key}`;
    const settings = ["ssl=on", `ssl_cert_file=${cert}`, `ssl_key_file=${key}`, `ssl_ca_file=${ca}`];
    return [
      ...super.nodeArguments(node),
      ...["--advertise-dsn", `${this.nodeConnectionString(node.name)} ${tls}`],
      ...["--tls-cert-file", cert, "--tls-key-file", key, "--tls-ca-file", ca],
      ...settings.flatMap((setting) => ["--set", setting]),
    ];
  }

  protected override async init(node: DemoNode, more?: readonly string[]): Promise<void> {
    await super.init(node, more);
    const hba = join(node.pgdata, "pg_hba.conf");
    writeFileSync(hba, withReplicationRules(readFileSync(hba, "utf8"), replicationUser));
  }
}

function store(path: string, text: string): void {
  writeFileSync(path, text, { mode: 0o600 });
  own(path);
}
