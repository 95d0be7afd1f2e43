import type { Scenario } from "./script.js";

const never = Number.POSITIVE_INFINITY;

export const upstreamReusesTimeline: Scenario = {
  name: "upstream-reuses-timeline",
  text: "A standby leader does not resume streaming from a source that was rewound to another timeline with the same number.",
  knobs: { swaps: { startsAsStandby: true, swapEvery: never, disasterEvery: never, remoteFailoverEvery: never } },
  async run(script) {
    const { remote } = script.cluster.swaps;
    const first = await script.until("a primary in the other cluster", () => remote.primary);
    const second = remote.servers.find((server) => server !== first)!;
    // The second server never learns of the first one's timeline.
    remote.stop(second, 60_000);
    const leader = await script.until("a standby leader on that timeline", () =>
      script.hosts.find((host) => host.upstream?.upstream === first && host.timeline === first.timeline),
    );
    await script.sleep(500);

    const lost = first.branch;
    remote.stop(first, 500);
    second.phase = "recovery";
    remote.promote(1, true);
    script.expect(second.timeline === lost.timeline, "the timeline number to be used again");
    // Enough WAL for the leader's position to exist on the new history.
    while (second.flushed <= leader.written) second.commit();
    await script.sleep(1800);

    remote.replicate();
    script.expect(first.branch === second.branch, "the first server to have been rewound");
    remote.stop(second, 500);
    remote.promote(1);
    await script.until("the leader to follow the new history", () => leader.branch === first.branch);
  },
};
