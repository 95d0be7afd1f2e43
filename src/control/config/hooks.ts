/** The operator's hooks. To add one, see docs/contributing/declarations.md. */

interface Hook {
  /** The setting that holds the shell command. */
  readonly setting: string;
  /** True if the node cannot be promoted while the command fails. */
  readonly blocksPromotion: boolean;
}

/** Each key is a field of `AgentConfig`, which the library fills from its own table in extension/config/guc.c. */
export const hooks = {
  prePromote: { setting: "pg_replica.pre_promote", blocksPromotion: true },
  preSwitchover: { setting: "pg_replica.pre_switchover", blocksPromotion: false },
  onRoleChange: { setting: "pg_replica.on_role_change", blocksPromotion: false },
} as const satisfies Record<string, Hook>;

export type HookName = keyof typeof hooks;

/** An empty command means that the hook is off. */
export type HookCommands = Readonly<Record<HookName, string>>;

export const hookNames = Object.keys(hooks) as readonly HookName[];

export function mapHooks<T>(value: (hook: Hook) => T): Record<HookName, T> {
  return Object.fromEntries(hookNames.map((name) => [name, value(hooks[name])])) as Record<HookName, T>;
}

export const noHooks: HookCommands = mapHooks(() => "");

/** The settings of pg_replica that hold shell commands. They are hidden from readers, and turned off on a detached node. */
export const shellSettings = [...hookNames.map((name) => hooks[name].setting), "pg_replica.clone_command"];
