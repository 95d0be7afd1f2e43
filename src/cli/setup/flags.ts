import type { InitdbChoices } from "../node/initdb-options.js";
import type { Peer } from "../node/peers.js";
import type { Plan } from "./layout.js";

export interface SetupFlags {
  readonly join?: string;
  readonly joinFile?: string;
  /** A join token of the upstream. */
  readonly follow?: string;
  readonly witness?: boolean;
  /** A Debian cluster such as "15/main", or true for the only one or for `pgdata`. */
  readonly adopt?: string | true;
  /** Patroni's configuration file, or true for the only Patroni that is running. */
  readonly fromPatroni?: string | true;
  /** Not an option: what `withPatroni` adds to the plan. */
  readonly move?: Pick<Plan, "patroni" | "configFile" | "superuser">;
  readonly proxies?: boolean;
  readonly restore?: boolean;
  readonly fromRepository?: boolean;
  readonly allowOtherArchitecture?: boolean;
  readonly replaceCertificate?: boolean;
  readonly name?: string;
  readonly nodeId?: string;
  readonly site?: string;
  readonly address?: string;
  /** Where the nodes are now. Port 0 keeps a node's port. */
  readonly peers?: readonly Peer[];
  readonly pgdata?: string;
  readonly bindir?: string;
  readonly port?: number;
  readonly raftPort?: number;
  readonly httpPort?: number;
  readonly set?: Readonly<Record<string, string>>;
  readonly initdb?: InitdbChoices;
  readonly waldir?: string;
  readonly memorySizing?: boolean;
  readonly maxRate?: number;
  readonly tlsCaFile?: string;
  readonly tlsCaKeyFile?: string;
  readonly tlsCertFile?: string;
  readonly tlsKeyFile?: string;
  /** False to create no join token for the nodes that a new cluster still needs. */
  readonly token?: boolean;
  /** In seconds. */
  readonly timeout: number;
  readonly format?: string;
  readonly yes?: boolean;
  readonly dryRun?: boolean;
}
