/**
 * The gossip of one connection. The first message is whole, and each later one has only the fields that have changed.
 * The layers above the transport always see whole messages.
 */

import { changesOf, type GossipChanges, withChanges } from "../control/peers/changes.js";
import type { Gossip } from "../control/peers/gossip.js";
import { FrameError } from "./frames.js";
import type { AppMessage } from "./types.js";
import type { MemberFrame } from "./wire.js";

/** Most connections need the same comparison. */
let compared: { readonly before: Gossip; readonly now: Gossip; readonly changes: GossipChanges } | undefined;

export class GossipStream {
  #sent: Gossip | null = null;
  #received: Gossip | null = null;

  encode(now: Gossip): MemberFrame {
    const before = this.#sent;
    this.#sent = now;
    if (before === null) return { t: "app", message: { kind: "gossip", gossip: now } };
    if (compared?.before !== before || compared.now !== now)
      compared = { before, now, changes: changesOf(before, now) };
    return { t: "changes", changes: compared.changes };
  }

  /** Call when an encoded frame will not be sent. Those encoded after it must not be sent either. */
  restart(): void {
    this.#sent = null;
  }

  /** Returns the message of an application frame. @throws FrameError */
  decode(frame: Extract<MemberFrame, { t: "app" | "changes" }>): AppMessage {
    if (frame.t === "app") {
      if (frame.message.kind === "gossip") this.#received = frame.message.gossip;
      return frame.message;
    }
    if (this.#received === null) throw new FrameError("sent changes before its first gossip");
    this.#received = withChanges(this.#received, frame.changes);
    return { kind: "gossip", gossip: this.#received };
  }
}
