/** The credential files of each machine, what its processes have loaded of them, and the roles' passwords in the WAL. */
import type { StagedCredentials } from "../../../src/features/rotation/agent/store.js";
import type { RoleLogin } from "../../../src/postgres/access/login-roles.js";
import type { NodeId } from "../../../src/raft/types.js";
import type { Server } from "../postgres/server.js";
import { type Branch, holds, type WalPosition } from "../postgres/wal.js";

export interface CredentialFiles {
  readonly secrets: readonly string[];
  readonly passwords: Readonly<Record<string, string>>;
  readonly authorities: readonly string[];
  /** The CA whose key the node has, and the one that has issued its certificate. */
  readonly signsAs: string;
  readonly issuer: string;
  readonly peerKeys: readonly string[] | null;
  readonly staged: StagedCredentials;
  /** The CA that `secure` has stored, and the position in `securingStages` that the node has reached. */
  readonly secured?: { readonly ca: string; readonly stage: number };
}

/** Begins every secret, so that a leak can be recognized. */
export const secretMark = "5ec2e7";
export const replicationRole = "replicator";

/** The role that `secure` creates. */
export const securedRole = "replicator_new";

export const verifierOf = (password: string) => `verifier ${password.slice(secretMark.length)}`;

const firstPassword = secretMark.padEnd(48, "0");
const firstFiles: CredentialFiles = {
  secrets: [secretMark],
  passwords: { [replicationRole]: firstPassword, postgres: firstPassword },
  authorities: ["CA 0"],
  signsAs: "CA 0",
  issuer: "CA 0",
  peerKeys: null,
  staged: {},
};

export class CredentialModel {
  /** Counts changes, so that the invariants are checked only after one. */
  version = 0;
  #serial = 0;
  readonly #files = new Map<NodeId, CredentialFiles>();
  /** What a process has read. One that has no entry started after the last change. */
  readonly #loaded = new Map<string, CredentialFiles>();
  readonly #changes: Array<{ role: string; login: RoleLogin; branch: Branch; at: number }> = [];

  nextSerial(): number {
    return ++this.#serial;
  }

  files(id: NodeId): CredentialFiles {
    return this.#files.get(id) ?? firstFiles;
  }

  /** Null if that process is not running. */
  loadedBy(process: "agent" | "server", host: Server): CredentialFiles | null {
    if (!(process === "agent" ? host.machine.running : host.alive)) return null;
    return this.#loaded.get(processKey(process, host)) ?? this.files(host.id);
  }

  write(host: Server, change: Partial<CredentialFiles>): void {
    for (const process of ["agent", "server"] as const) {
      const loaded = this.loadedBy(process, host);
      if (loaded !== null) this.#loaded.set(processKey(process, host), loaded);
    }
    this.#files.set(host.id, { ...this.files(host.id), ...change });
    this.version++;
  }

  enroll(id: NodeId, through: NodeId): void {
    const files = this.files(through);
    this.#files.set(id, { ...files, issuer: files.signsAs, peerKeys: null, staged: {} });
  }

  reload(process: "agent" | "server", host: Server): void {
    this.#loaded.delete(processKey(process, host));
    this.version++;
  }

  /** As the server has replayed it. */
  loginOn(server: Pick<Server, "branch" | "replayed">, role: string): RoleLogin {
    const isReplayed = (change: { branch: Branch; at: number }) =>
      holds(server.branch, server.replayed, change.branch, change.at);
    const last = this.#changes.findLast((change) => change.role === role && isReplayed(change));
    return last?.login ?? { verifier: verifierOf(firstPassword), isSuspended: false };
  }

  hasRole(server: Pick<Server, "branch" | "replayed">, role: string): boolean {
    return role !== securedRole || this.loginOn(server, role).verifier !== verifierOf(firstPassword);
  }

  /** The records that have created or changed the role. */
  recordsOf(role: string): WalPosition[] {
    return this.#changes.filter((change) => change.role === role);
  }

  /** Returns the position of the record, which is not flushed yet. */
  alter(primary: Server, role: string, change: Partial<RoleLogin>): number {
    const login = { ...this.loginOn(primary, role), ...change };
    const at = primary.append();
    this.#changes.push({ role, login, branch: primary.branch, at });
    return at;
  }

  admitsLogin(client: NodeId, server: Server): boolean {
    if (this.#changes.length === 0) return true;
    const password = this.files(client).passwords[replicationRole] ?? "";
    return this.loginOn(server, replicationRole).verifier === verifierOf(password);
  }
}

function processKey(process: "agent" | "server", host: Server): string {
  return `${process} ${host.id} ${process === "agent" ? host.machine.life : host.life}`;
}
