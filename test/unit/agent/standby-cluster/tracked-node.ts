/** A tracker with a scripted server. Its proposals are applied to the cluster at once. */
import assert from "node:assert/strict";
import type { Rejoiner } from "../../../../src/agent/failover/rejoin.js";
import { Tracker } from "../../../../src/agent/failover/tracker.js";
import type { NodeAction } from "../../../../src/control/failover/decisions.js";
import type { CommandBody } from "../../../../src/control/state/entries.js";
import { currentHolder, memberById } from "../../../../src/control/state/queries.js";
import type { Lsn } from "../../../../src/control/values/lsn.js";
import type { Token } from "../../../../src/control/values/token.js";
import type { ServerObservation } from "../../../../src/postgres/observation.js";
import type { Cluster } from "../../control/fixtures.js";
import { current, heard } from "../../control/standby-cluster/builders.js";
import { ScriptedNode } from "../failover/scripted-node.js";
import { FakeUpstream, type Servers } from "./fake-upstream.js";

export const streaming = { receiver: { status: "streaming", latestEndLsn: null }, replayDone: false };

const pollMs = 250;

export class TrackedNode extends ScriptedNode {
  readonly upstream: FakeUpstream;
  readonly tracker: Tracker;
  readonly rejoins: Array<Extract<NodeAction, { type: "rejoin" }>> = [];
  /** The arguments of the calls that follow a primary of this cluster. */
  readonly followed: Array<[Token, string]> = [];
  /** The reasons for which a reinit was canceled. */
  readonly cancellations: Array<string | undefined> = [];
  isAuthenticated = true;
  keepsDelay = false;

  readonly rejoiner: Pick<Rejoiner, "isRecloneAsked" | "rejoin" | "cancelReclone"> = {
    isRecloneAsked: false,
    rejoin: async (action) => {
      this.rejoins.push(action);
      await this.step(action.method);
    },
    cancelReclone: (why) => {
      this.rejoiner.isRecloneAsked = false;
      this.cancellations.push(why);
    },
  };

  constructor(cluster: Cluster, selfId: number, servers: Servers) {
    super(cluster, selfId);
    this.upstream = new FakeUpstream(servers);
    const attach = this.upstream.attach.bind(this.upstream);
    this.upstream.attach = async (source) => {
      await this.step("attach");
      await attach(source);
      this.seen = { ...this.seen, primaryConninfo: source.dsn ?? "", readsArchive: source.restoreCommand !== null };
    };
    const apply = () => cluster.apply(this.submitted.at(-1) as CommandBody);
    Object.assign(this.during, { standbyLeader: apply, upstreamTimeline: apply });
    const disconnected = { primaryConninfo: "", readsArchive: false, receiver: null };
    const server = {
      upstreamAccess: this.upstream,
      pledge: async () => {
        await this.step("pledge");
        this.seen = { ...this.seen, ...disconnected, replayDone: true };
        const { timeline, replayLsn } = this.seen;
        return { timeline: timeline as number, lsn: replayLsn as Lsn, markerToken: null, lastPrimaryLsn: null };
      },
      followViaConfigFile: async (target: unknown) => {
        await this.step(target === null ? "clear upstream" : "set upstream");
        this.seen = { ...this.seen, ...disconnected };
      },
    };
    const follow = async (token: Token, dsn: string) => {
      this.followed.push([token, dsn]);
      await this.step("follow");
    };
    const gossip = heard(...["0/200", "0/150", "0/190"].map((replayLsn) => ({ timeline: 2, replayLsn })));
    this.tracker = new Tracker({
      ...this.context,
      restartServer: assert.fail,
      gossip,
      server,
      network: { isAuthenticated: () => this.isAuthenticated },
      record: this.record,
      serverMonitor: this.serverMonitor,
      upstream: { follow },
      rejoiner: this.rejoiner as Rejoiner,
      onPassDue: () => undefined,
    });
  }

  get action(): Extract<NodeAction, { type: "track" }> {
    const { state } = this.cluster;
    const id = state.standby?.leader ?? currentHolder(state);
    const source = id === this.context.selfId ? null : (memberById(state, id ?? 0) ?? null);
    return { type: "track", token: current(this.cluster), source, keepsDelay: this.keepsDelay, text: "" };
  }

  /** What `doctor` reports. */
  get problem(): string {
    return this.tracker.findings.map(({ problem }) => problem || "(no text)").join("\n");
  }

  /** One pass of the reconciler, and the background work that it starts. */
  async pass(change: Partial<ServerObservation> = {}): Promise<void> {
    await this.observe(change);
    await this.tracker.step(this.action);
    await this.clock.advance(0);
  }

  /** The three passes that disconnect, compare and act on the result. */
  async compare(change: Partial<ServerObservation> = {}): Promise<void> {
    await this.pass(change);
    await this.pass();
    await this.pass();
  }

  /** A pass now, and one at every poll of the next `ms`. */
  async run(ms: number, change: Partial<ServerObservation> = {}): Promise<void> {
    await this.pass(change);
    for (let elapsedMs = 0; elapsedMs < ms; elapsedMs += pollMs) {
      this.clock.nowMs += pollMs;
      await this.pass();
    }
  }

  /** Attaches the server, observes it with `change`, and forgets the steps that this took. */
  async attached(change: Partial<ServerObservation> = streaming): Promise<this> {
    await this.compare();
    await this.pass(change);
    this.steps.length = 0;
    this.upstream.asked.length = 0;
    return this;
  }
}
