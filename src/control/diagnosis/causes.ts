/**
 * Finds the findings that have one cause. Each rule names the finding under which another one is shown, and whose fix is
 * tried first. A wrong guess hides nothing: the problem is still printed, and its own fix appears once the cause is gone.
 */

import { featureCause } from "../features.js";
import { fixedVolumes } from "../server/volumes/condition.js";
import { volumeName } from "../server/volumes/findings.js";
import { majorityOf } from "../state/queries.js";
import { type CheckName, isProblem, type PlacedFinding } from "../values/findings.js";
import type { MemberView, NodeView } from "../view/node-view.js";
import { hasVote, leadingMember } from "../view/progress.js";
import { isAgentAlive } from "./outlook.js";

type Cause = PlacedFinding | undefined;
type Rule = (finding: PlacedFinding, scene: Scene) => Cause;

/** Maps each finding that is part of another to the first of its chain. `findings` has the most severe first. */
export function findCauses(findings: readonly PlacedFinding[], view: NodeView): Map<PlacedFinding, PlacedFinding> {
  const scene = new Scene(findings, view);
  const causes = new Map<PlacedFinding, PlacedFinding>();
  const rootOf = (finding: PlacedFinding): PlacedFinding => {
    const cause = causes.get(finding);
    return cause === undefined ? finding : rootOf(cause);
  };
  for (const finding of findings) {
    const cause = rules.get(finding.check)?.(finding, scene) ?? featureCause(finding, findings, view);
    if (cause !== undefined && rootOf(cause) !== finding) causes.set(finding, cause);
  }
  return new Map([...causes.keys()].map((finding) => [finding, rootOf(finding)]));
}

const rules: ReadonlyMap<string, Rule> = new Map(
  Object.entries({
    failover: ofFailover,
    waiting: (finding, scene) => (finding.blocks.includes("writes") ? scene.lostHelper() : undefined),
    copies: (_, scene) => scene.lostHelper(),
    streams: ({ subject }, scene) => (subject === "standbys" ? scene.lostHelper() : undefined),
    node: ofNode,
    generation: (_, scene) => (scene.view.isStopped ? scene.failover() : undefined),
    login: ofPath,
    link: ofPath,
    latency: ({ subject }, scene) => scene.down(subject),
    streaming: ({ node, level }, scene) => (level === "error" ? undefined : scene.whyNoWal(node)),
    storage: ofFullDisk,
    space: ofFullDisk,
    volume: (finding, scene) => (isNearlyFull(finding) ? ofFullDisk(finding, scene) : undefined),
    slots: ofRetention,
    archive: ofRetention,
    pooler: ofPooler,
  } satisfies Partial<Record<CheckName, Rule>>),
);

function ofFailover({ blocks }: PlacedFinding, scene: Scene): Cause {
  const { quorum, isStopped, paused, members, primary, standbyCluster, self } = scene.view;
  // In these two states, the nodes that are missing or stopped are part of this finding.
  if (isStopped) return undefined;
  if (!quorum) return scene.errorOn(self.name, "address") ?? scene.on(self.name, "link");
  if (leadingMember(scene.view) === undefined || blocks.includes("writes"))
    return scene.down(standbyCluster?.leader ?? primary) ?? scene.lostHelper();
  const voters = members.filter(hasVote).length;
  return paused || voters - 1 < majorityOf(voters) ? undefined : scene.lostHelper();
}

function ofNode(finding: PlacedFinding, scene: Scene): Cause {
  const { view } = scene;
  const { node } = finding;
  const member = scene.member(node);
  if (member === undefined) return undefined;
  if (!isProblem(finding)) return scene.absence(node) ?? (view.phase === "steady" ? undefined : scene.failover());
  if (member.planned !== undefined) return view.isStopped ? scene.failover() : undefined;
  if (!isAgentAlive(member, view)) return view.quorum ? scene.linkTo(node) : scene.failover();
  if (member.role !== "stopped") return scene.whyNoWal(node);
  // A primary without a majority is fenced.
  const isStoppedByCluster = view.isStopped || (!view.quorum && member.state === "running");
  if (isStoppedByCluster) return scene.failover();
  return scene.fullDisk(node) ?? scene.on(node, "generation") ?? scene.on(node, "recovery");
}

/** The subject is the peer. A cut link is reported from both ends, and a closed port by every other node. */
function ofPath({ node, subject }: PlacedFinding, scene: Scene): Cause {
  const isSamePath = (other: PlacedFinding) =>
    other.subject === subject || (other.subject === node && other.node === subject);
  return (
    scene.on(subject, "address") ??
    scene.down(subject) ??
    scene.find((other) => ["login", "link"].includes(other.check) && isSamePath(other))
  );
}

function ofFullDisk({ node }: PlacedFinding, scene: Scene): Cause {
  return scene.fullDisk(node);
}

/** On a primary, a slot or the archive may be what has filled the disk. */
function ofRetention({ node }: PlacedFinding, scene: Scene): Cause {
  return node === scene.view.primary ? undefined : scene.fullDisk(node);
}

function ofPooler({ subject, peer }: PlacedFinding, scene: Scene): Cause {
  const { members, proxies = [] } = scene.view;
  const successor = members.find(({ id }) => id === peer)?.name;
  if (successor !== undefined) return scene.on(successor, "address") ?? scene.down(successor);
  const lost = proxies.find(({ name, isConnected, isLocal }) => name === subject && !isConnected && !isLocal);
  const neighbor = members.find((member) => member.host === lost?.host && !isAgentAlive(member, scene.view));
  return neighbor && scene.down(neighbor.name);
}

/** These two volumes always hold data, so their loss is an error, and a warning is about space. */
function isNearlyFull({ check, level, subject }: PlacedFinding): boolean {
  const names = Object.values(fixedVolumes).map((id) => volumeName({ id }));
  return check === "volume" && level === "warning" && names.includes(subject);
}

/** Looks up the findings that can be a cause. */
class Scene {
  readonly #problems: readonly PlacedFinding[];

  constructor(
    findings: readonly PlacedFinding[],
    readonly view: NodeView,
  ) {
    this.#problems = findings.filter(isProblem);
  }

  find(isMeant: (finding: PlacedFinding) => boolean): Cause {
    return this.#problems.find(isMeant);
  }

  member(name: string | null): MemberView | undefined {
    return this.view.members.findLast((member) => member.name === name);
  }

  on(node: string | null, check: CheckName): Cause {
    return this.find((finding) => finding.node === node && finding.check === check);
  }

  errorOn(node: string | null, check: CheckName): Cause {
    return this.find((finding) => finding.node === node && finding.check === check && finding.level === "error");
  }

  failover(): Cause {
    return this.on(null, "failover");
  }

  /** Only an agent that is running has such a finding about it. */
  linkTo(node: string | null): Cause {
    return this.find(({ check, subject }) => check === "link" && subject === node);
  }

  /** The node's agent does not answer, its server is not running, or planned work on it has not ended. */
  absence(node: string | null): Cause {
    const member = this.member(node);
    const isAbsent = member && (member.role === "stopped" || member.planned || !isAgentAlive(member, this.view));
    return isAbsent ? this.on(node, "node") : undefined;
  }

  /** As `absence`, but not if the node is merely cut off from this one. */
  down(node: string | null): Cause {
    return this.linkTo(node) === undefined ? this.absence(node) : undefined;
  }

  /** A volume that is only nearly full explains nothing. Once a write fails, its warning has the better advice. */
  fullDisk(node: string | null): Cause {
    const failedWrite = this.errorOn(node, "storage");
    const nearlyFull = this.find((finding) => finding.node === node && isNearlyFull(finding));
    return this.errorOn(node, "space") ?? (failedWrite && (nearlyFull ?? failedWrite));
  }

  /** Why this standby receives no WAL. */
  whyNoWal(node: string | null): Cause {
    const source = this.member(node)?.upstream ?? leadingMember(this.view)?.name ?? null;
    const path = this.find(
      ({ node: reporter, check, subject, blocks }) =>
        reporter === node && subject === source && (check === "link" || blocks.includes("replication")),
    );
    return this.on(node, "recovery") ?? this.fullDisk(node) ?? this.down(source) ?? path;
  }

  /** The first fault that keeps another member from voting, taking over or confirming commits. */
  lostHelper(): Cause {
    const leader = leadingMember(this.view)?.name;
    const ofHelpers = this.#problems.filter(({ node }) => node !== null && node !== leader);
    const needed = ["voting", "promotion", "replication"];
    return (
      ofHelpers.find((finding) => finding === this.absence(finding.node)) ??
      ofHelpers.find(({ blocks }) => blocks.some((operation) => needed.includes(operation))) ??
      ofHelpers.find(({ check }) => check === "link" || check === "node")
    );
  }
}
