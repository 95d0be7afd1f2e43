import { tokensEqual } from "../../src/control/values/token.js";
import { segmentSize } from "../world/postgres/slots.js";
import type { Scenario } from "./script.js";

export const timelineBetweenTenures: Scenario = {
  name: "timeline-between-tenures",
  text: "A primary archives another node's timeline in its history, even if the log names its own earlier promotion as the parent.",
  knobs: { retention: true, witnesses: 1, shipRecords: 1 },
  async run(script) {
    const { retention } = script.cluster;
    const first = await script.steady();
    const firstToken = await script.until("its token", () => script.state.current);
    await script.until("the archive position to be recorded", () => script.state.archive);
    retention.isArchiveDown = true;

    script.agent(first.id).propose({ type: "handover", from: firstToken, target: null });
    const second = await script.until("the other node to leave recovery", () =>
      script.hosts.find((host) => host !== first && host.phase === "primary"),
    );
    // The server completes a segment before the agent writes its marker.
    for (let count = 0; count < segmentSize; count++) second.append();
    const beforeMarker = second.written;
    await script.until("the first node to receive that segment", () => first.written >= beforeMarker);
    script.crashMachine(second.id, Number.POSITIVE_INFINITY);

    await script.until("the first node to be the primary again", () => script.cluster.writable === first);
    const parent = script.state.promotions.at(-1)?.parent ?? null;
    script.expect(tokensEqual(parent, firstToken), "its own promotion to be the parent");
    retention.isArchiveDown = false;
  },
};
