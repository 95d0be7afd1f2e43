/** Faults that nobody repairs. */
import type { NodeId } from "../../../src/raft/types.js";
import type { Rule } from "../../engine/firewall.js";
import type { Random } from "../../engine/random.js";
import { drawVolumes } from "../../faults/cluster/volumes.js";
import { pause } from "../../world/machines/lifecycle.js";
import type { Script } from "../script.js";

const forever = Number.POSITIVE_INFINITY;
/** Longer than any schedule. A stalled write needs a time at which to end. */
const stallMs = 1_000_000;

/** Applies a few faults at once. The nodes of `spared` keep running, and keep their connections to one another. */
export function applyLastingFaults(script: Script, random: Random, spared: readonly NodeId[]): void {
  const { world } = script;
  const all = script.state.members.map(({ id }) => id);
  const victims = all.filter((id) => !spared.includes(id));
  const block = (rule: Rule, from: NodeId, to: NodeId) => {
    const isSpared = spared.includes(from) && spared.includes(to);
    // Agents can still talk while one of them can dial.
    if (from === to) return;
    if (isSpared && (rule !== "raft" || !world.firewall.admits("raft", to, from))) return;
    world.note(`firewall: ${rule} from ${from} to ${to}`);
    world.firewall.block(rule, from, to);
  };
  const rules = () =>
    random.pick<readonly Rule[]>([["raft"], ["postgres"], ["postgres"], ["raft", "postgres"], ["messages"]]);
  const victim = () =>
    victims.includes(primaryOf(script)) && random.chance(0.4) ? primaryOf(script) : random.pick(victims);
  const faults: Readonly<Record<string, () => void>> = {
    inboundBlocked() {
      const to = random.chance(0.5) ? victim() : random.pick(all);
      for (const rule of rules()) for (const from of all) block(rule, from, to);
    },
    outboundBlocked() {
      const from = random.pick(all);
      for (const rule of rules()) for (const to of all) block(rule, from, to);
    },
    pairsCut() {
      const share = random.between(0.1, 0.6);
      const cut = rules();
      for (const a of all) {
        for (const b of all.filter((id) => id > a && random.chance(share))) {
          for (const rule of cut) {
            block(rule, a, b);
            block(rule, b, a);
          }
        }
      }
    },
    linksBlocked() {
      const share = random.between(0.1, 0.5);
      for (const rule of rules()) for (const a of all) for (const b of all) if (random.chance(share)) block(rule, a, b);
    },
    addressLost: () => world.firewall.lostAddresses.add(victim()),
    machineLost: () => script.crashMachine(victim(), forever),
    agentFrozen: () => freeze(script, victim()),
    storageStalled: () => script.stallStorage(victim(), stallMs),
    volumeHung: () => script.host(victim()).volumes.hang(drawVolumes(random)),
    // Slow enough to delay everything, but not to count as unresponsive.
    volumeSlow: () => script.host(victim()).volumes.slow(drawVolumes(random), random.pick([20, 100, 300])),
  };
  for (let count = random.integer(1, 3); count > 0; count--) {
    const name = random.pick(Object.keys(faults));
    world.marks.count(`lasting:${name}`);
    world.note(`fault ${name}`);
    faults[name]?.();
  }
  // This leaves the primary healthy but unable to commit, and is otherwise rare.
  if (random.chance(0.1)) for (const from of all) block("postgres", from, primaryOf(script));
}

function primaryOf({ state }: Script): NodeId {
  return state.lastGranted?.holder ?? 0;
}

/** A frozen process queues its messages, so it is frozen in steps that end with the other faults. */
function freeze(script: Script, id: NodeId): void {
  const { world } = script;
  const { machine } = script.host(id);
  if (world.healed || !machine.running) return;
  for (const { id: other } of script.state.members) world.firewall.block("messages", other, id);
  pause(world, machine, 2 * script.leaseMs);
  world.after(script.leaseMs, "stay frozen", () => freeze(script, id));
}
