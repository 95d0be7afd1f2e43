/**
 * One node's part in a step of a rotation (docs/internals/rotation.md). Every action can be repeated, and returns what it is still
 * waiting for, or null when it is done. Enforces invariant rotation-keeps-members.
 */
import * as v from "valibot";
import type { Network } from "../../../agent/environment.js";
import { CommandError } from "../../../agent/errors.js";
import { type CommandContext, namedMember, requireNoConflict } from "../../../agent/requests/context.js";
import { modeOf } from "../../../agent/runtime/mode.js";
import type { AgentConfig } from "../../../control/config/agent-config.js";
import { splitAddress } from "../../../control/diagnosis/view.js";
import type { ControlState } from "../../../control/state/control-state.js";
import type { Member } from "../../../control/state/member.js";
import type { StepId } from "../../../control/state/operations/record.js";
import { currentHolder, memberById } from "../../../control/state/queries.js";
import { tokensEqual } from "../../../control/values/token.js";
import type { LoginRoles, RoleLogin } from "../../../postgres/access/login-roles.js";
import { parseConninfo } from "../../../postgres/client/conninfo.js";
import type { LocalServer } from "../../../postgres/types.js";
import type { Credential } from "../state/names.js";
import { type ActiveRotation, activeRotation } from "../state/rotation.js";
import type { CredentialKeeper } from "./keeper.js";
import { type CredentialStore, type StagedCredentials, stagedSchema } from "./store.js";

export interface RotatingNode {
  readonly selfName: string;
  readonly config: () => Pick<AgentConfig, "kind">;
  readonly server: Pick<LocalServer, "loginRoles">;
  readonly network: Pick<Network, "addressesOf" | "whyNoPrimary">;
  readonly credentialKeeper: Pick<CredentialKeeper, "writes" | "passwords" | "noteChange" | "loadedFor">;
}

type Waiting = Promise<string | null>;

export class NodeStep {
  readonly warnings: string[] = [];

  private constructor(
    private readonly context: CommandContext,
    private readonly node: RotatingNode,
    private readonly store: CredentialStore,
    private readonly id: StepId,
    private readonly rotation: ActiveRotation,
  ) {}

  static async begin(context: CommandContext, node: RotatingNode, store: CredentialStore, id: StepId) {
    return new NodeStep(context, node, store, id, await confirmedRotation(context, id));
  }

  async perform(): Waiting {
    const { step, plan } = this.rotation;
    if (step.action === "restrict")
      return this.#change(() => this.store.writePeerKeys(plan.nodes.map(({ key }) => key)));
    if (step.action === "secure") throw new CommandError("stale-step", "this step replaces no credential");
    await this.#requireRestricted();
    if (step.action === "confirm" || (step.credential === "password" && this.#isWitness)) return null;
    if (step.action === "suspend") return this.#suspendSuperuser();
    if (step.action === "share") return this.#accept(step.credential);
    return step.action === "use" ? this.#use(step.credential) : this.#drop(step.credential);
  }

  /** On the source. */
  async shareWith({ name, kind }: Pick<Member, "name" | "kind">): Promise<StagedCredentials> {
    const { context, store, rotation } = this;
    const { step, plan } = rotation;
    if (step.action !== "share" || plan.source !== this.node.selfName || plan.skipped.includes(name))
      throw new CommandError("stale-step", `this node has no new credentials for node "${name}"`);
    await this.#requireRestricted();
    return this.#write(async () => {
      if (!isStagedFor(rotation, context.state(), (await store.readStaged())[step.credential]))
        await stage(store, await generate(store, context.state(), rotation, step.credential));
      return shareOf(await store.readStaged(), step.credential, kind);
    });
  }

  async #accept(credential: Credential): Waiting {
    const { context, store, node, rotation } = this;
    const { source } = rotation.plan;
    const part =
      source === node.selfName
        ? await this.shareWith({ name: source, kind: "data" })
        : v.parse(stagedSchema, await this.#ask(source, "newCredentials", { step: this.id, member: node.selfName }));
    if (!isStagedFor(rotation, context.state(), part[credential])) return `node "${source}" sent no new credentials`;
    const kept = part.secret && (await this.#secretsInUse(part.secret.value));
    return this.#change(async () => {
      await stage(store, part);
      if (part.secret && kept) await store.writeSecrets([...new Set([...kept, part.secret.value])]);
      if (part.ca)
        await store.writeAuthorities([...new Set([...(await store.readAuthorities()), part.ca.certificate])]);
    });
  }

  /** Unfinished rotations leave secrets behind, and the file has room for four. */
  async #secretsInUse(next: string): Promise<readonly string[]> {
    const { store, node, rotation } = this;
    const secrets = (await store.readSecrets()).filter((secret) => secret !== next);
    if (secrets.length === 1) return secrets;
    const others = rotation.plan.nodes.filter(({ name }) => name !== node.selfName);
    const used = await Promise.all(others.map(({ name }) => this.#ask(name, "secretInUse", {})));
    return secrets.filter((secret, at) => at === 0 || used.includes(store.digest(secret)));
  }

  async #use(credential: Credential): Waiting {
    const { store } = this;
    const { secret, password, ca } = await this.#staged(credential);
    if (secret) {
      return this.#change(async () => store.writeSecrets([...new Set([secret.value, ...(await store.readSecrets())])]));
    }
    if (password) return (await this.#usePasswords(password.roles)) ?? whyNoLogin(this.context, this.node);
    if (!ca) throw lost(credential);
    await this.#write(async () => {
      if (ca.key !== null) await store.writeAuthorityKey(ca.key);
    });
    if (!(await store.isCertifiedBy(ca.certificate))) await store.renewCertificate();
    // A witness may have asked a node that was still signing with the old key.
    if (!(await store.isCertifiedBy(ca.certificate))) return "its certificate is still from the old CA";
    // The renewal of an earlier request may have failed to reload the server.
    await this.#change(async () => undefined);
    return whyNoLogin(this.context, this.node);
  }

  /** The staged copy goes last. Without one, a previous request has done everything. */
  async #drop(credential: Credential): Waiting {
    const { store, rotation } = this;
    const { secret, password, ca } = await this.#staged(credential);
    await this.#change(async () => {
      if (secret) await store.writeSecrets([secret.value]);
      if (ca) await store.writeAuthorities([ca.certificate]);
      for (const role of password ? rotation.plan.roles : []) {
        const [next] = password?.roles[role] ?? [];
        if (next !== undefined) await store.writePassword(role, next);
      }
      const accepted = {
        secret: () => store.readSecrets(),
        ca: () => store.readAuthorities(),
        password: async () => [],
      };
      if ((await accepted[credential]()).length > 1) throw lost(credential);
      const { [credential]: _, ...rest } = await store.readStaged();
      await store.writeStaged(rest);
    });
    if (credential === "password") await this.#endSessions(rotation.plan.roles);
    if (credential === "ca") await this.#endSessions([await store.replicationRole()]);
    return null;
  }

  /** Until this is done everywhere, the old password would let its holder read the new credentials from their files. */
  async #suspendSuperuser(): Waiting {
    const roles = this.rotation.plan.roles.slice(1);
    for (const role of roles) {
      const waiting = await this.#alter(
        role,
        ({ isSuspended }) => isSuspended,
        (server) => server.suspend(role),
      );
      if (waiting !== null) return waiting;
    }
    await this.#endSessions(roles);
    return null;
  }

  async #usePasswords(staged: Readonly<Record<string, readonly string[]>>): Waiting {
    const { store, node, rotation } = this;
    let waiting: string | null = null;
    for (const role of rotation.plan.roles) {
      const [next] = staged[role] ?? [];
      if (next === undefined) throw lost("password");
      const isSet = ({ verifier, isSuspended }: RoleLogin) => !isSuspended && store.verifies(verifier, next);
      waiting ??= await this.#alter(role, isSet, (server) => server.setVerifier(role, store.verifierOf(next)));
    }
    await node.credentialKeeper.passwords.follow(store);
    const inFile = await store.readPasswords();
    const isWritten = rotation.plan.roles.every((role) => !inFile.has(role) || inFile.get(role) === staged[role]?.[0]);
    return waiting ?? (isWritten ? null : "the primary does not have the new password yet");
  }

  /** The primary changes the role, and a standby waits until it has replayed that in the primary's history. */
  async #alter(role: string, isDone: (login: RoleLogin) => boolean, change: (server: LoginRoles) => Promise<void>) {
    const server = this.node.server.loginRoles;
    const { self, token, phase } = this.context.view();
    if (server === undefined || !(self.writable || self.state === "streaming")) return `its server is ${self.state}`;
    const login = await server.read(role);
    if (login === undefined)
      throw new CommandError("cannot-rotate", `role "${role}" does not exist`, "Create it again.");
    if (self.writable) {
      if (!isDone(login)) await this.#write(() => change(server));
      return null;
    }
    if (isDone(login) && phase === "steady" && tokensEqual(self.token, token)) return null;
    if (!self.replayDelayMs) return `it has not replayed the change of role "${role}"`;
    if (this.rotation.step.action === "use")
      this.warnings.push(
        `node "${self.name}" accepts the old password of role "${role}" until its delayed replay catches up`,
      );
    return null;
  }

  /** A session outlives the credentials that opened it. Those of the members stay, so that no commit has to wait. */
  async #endSessions(roles: readonly string[]): Promise<void> {
    const { context, node, rotation } = this;
    const addresses: string[] = [];
    for (const { name, address, dsn } of node.server.loginRoles ? context.state().members : []) {
      if (rotation.plan.skipped.includes(name)) continue;
      for (const host of new Set([splitAddress(address).host, parseConninfo(dsn).get("host")])) {
        const resolved = host === undefined ? null : await node.network.addressesOf(host);
        if (host !== undefined && resolved !== null) addresses.push(...(resolved.length > 0 ? resolved : [host]));
      }
    }
    await node.server.loginRoles?.endSessions(roles, addresses);
  }

  get #isWitness(): boolean {
    return !modeOf(this.node.config()).hasData;
  }

  /** Returns nothing but that credential, and only if this rotation has staged it. */
  async #staged(credential: Credential): Promise<StagedCredentials> {
    const part = (await this.store.readStaged())[credential];
    return isStagedFor(this.rotation, this.context.state(), part) ? { [credential]: part } : {};
  }

  async #requireRestricted(): Promise<void> {
    if (await this.store.hasPeerKeys()) return;
    throw new CommandError(
      "cannot-rotate",
      "the list of the members' keys has been deleted",
      "Run the rotation again.",
    );
  }

  #ask(name: string, command: string, args: Record<string, unknown>): Promise<unknown> {
    return this.context.askMember(namedMember(this.context, name), command, args);
  }

  /** Only a reload by this process counts, because an earlier one may have ended between the write and the reload. */
  async #change(write: () => Promise<void>): Promise<null> {
    const { id, rotation } = this;
    const keeper = this.node.credentialKeeper;
    if (keeper.loadedFor?.operation === id.operation && keeper.loadedFor.index === id.index) return null;
    await this.#write(write);
    await this.store.reload("credential" in rotation.step && rotation.step.credential === "ca");
    keeper.loadedFor = id;
    return null;
  }

  #write<T>(write: () => Promise<T>): Promise<T> {
    const keeper = this.node.credentialKeeper;
    return keeper.writes.run(() => {
      requireNoConflict(this.context, this.id);
      return write().finally(() => keeper.noteChange());
    });
  }
}

function lost(credential: Credential): CommandError {
  return new CommandError("cannot-rotate", `the staged ${credential} has been deleted`, "Run the rotation again.");
}

/** A restarted agent's state can be older than its files, so a majority confirms it first. @throws CommandError */
export async function confirmedRotation(context: CommandContext, id: StepId): Promise<ActiveRotation> {
  if (!(await context.confirmState?.()))
    throw new CommandError("no-leader", "no majority has confirmed this node's state");
  requireNoConflict(context, id);
  const rotation = activeRotation(context.state());
  if (rotation === undefined) throw new CommandError("no-operation", `operation ${id.operation} is not a rotation`);
  return rotation;
}

/** Running streams would hide that the new credentials do not work. */
export async function whyNoLogin(context: CommandContext, node: RotatingNode): Waiting {
  const state = context.state();
  if (!modeOf(node.config()).hasData || state.standby !== undefined) return null;
  const primary = memberById(state, currentHolder(state) ?? 0);
  if (primary === undefined) return "there is no primary";
  const why = primary.id === context.selfId ? null : await node.network.whyNoPrimary(primary.dsn);
  return why && `it cannot log in to node "${primary.name}": ${why}`;
}

function isStagedFor({ id }: ActiveRotation, { clusterId }: ControlState, part: StagedCredentials[Credential]) {
  return part?.operation === id && part.clusterId === clusterId;
}

async function generate(
  store: CredentialStore,
  state: ControlState,
  { id, plan }: ActiveRotation,
  credential: Credential,
): Promise<StagedCredentials> {
  const origin = { clusterId: state.clusterId, operation: id };
  if (credential === "secret") return { secret: { ...origin, value: store.randomHex(32) } };
  if (credential === "password") {
    const roles = Object.fromEntries(plan.roles.map((role) => [role, [store.randomHex(24)]]));
    return { password: { ...origin, roles } };
  }
  const { ca } = await store.readStaged();
  return { ca: { ...(ca !== undefined && isReusable(ca, state) ? ca : await store.createAuthority()), ...origin } };
}

/** Clients may already have the CA of an unfinished rotation. It is kept unless a removed machine could have its key. */
function isReusable(ca: NonNullable<StagedCredentials["ca"]>, { clusterId, credentials }: ControlState): boolean {
  return ca.clusterId === clusterId && ca.operation >= (credentials?.freshFrom ?? 0);
}

/** The part of the source's staged credentials that a member of this kind gets. */
function shareOf({ secret, password, ca }: StagedCredentials, credential: Credential, kind: Member["kind"]) {
  const isData = kind === "data";
  const parts: Record<Credential, StagedCredentials> = {
    secret: { secret },
    password: isData ? { password } : {},
    ca: { ca: ca && { ...ca, key: isData ? ca.key : null } },
  };
  return parts[credential];
}

/** A password of an unfinished rotation may be the one in force, so none is forgotten. */
async function stage(store: CredentialStore, part: StagedCredentials): Promise<void> {
  const before = await store.readStaged();
  if (part.password === undefined) return store.writeStaged({ ...before, ...part });
  const inFile = await store.readPasswords();
  const roles = { ...before.password?.roles };
  for (const [role, passwords] of Object.entries(part.password.roles)) {
    const known = [...passwords, ...(roles[role] ?? []), inFile.get(role)];
    roles[role] = [...new Set(known.filter((password) => password !== undefined))];
  }
  await store.writeStaged({ ...before, password: { ...part.password, roles } });
}
