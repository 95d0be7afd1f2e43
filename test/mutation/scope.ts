// The files whose conditions guard a promotion, a restart, a deletion or a commit's durability.

const names = (folder: string, list: string) => list.split(" ").map((name) => `src/${folder}/${name}.ts`);

export const guards: Readonly<Record<string, readonly string[]>> = {
  promotion: [
    ...names("control", "ahead crash-wait election failover handover lease positions sufficiency tenure-end"),
    ...names("agent/failover", "exit-proof last-commit lease pledge promote"),
  ],
  "standby cluster": names("control/standby", "apply history leader upstream verdict"),
  restart: [
    ...names("control", "health replacement restart-conditions restart-permit restart-turn"),
    ...names("agent", "server/restart-in-place server/shutdown commands/restart failover/switchover api/poolers"),
  ],
  deletion: [
    ...names("control", "follow lineage retention/apply"),
    ...names("agent", "failover/rejoin commands/remove server/slots retention/archive-keeper"),
  ],
  durability: [
    ...names("control", "durability durability-mode set-change sites/sync-set state successors"),
    ...names("agent", "server/sync-standbys"),
  ],
  configuration: [...names("control/cluster-config", "revisions"), ...names("agent/config", "applier change")],
};

export const guardFiles: readonly string[] = Object.values(guards).flat();
