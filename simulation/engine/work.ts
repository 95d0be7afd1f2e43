/** Counts the work of all agents together. */
export class Work {
  readonly counts = { timers: 0, messages: 0, bytes: 0, queries: 0, syncs: 0 };

  count(kind: "timers" | "queries" | "syncs"): void {
    this.counts[kind]++;
  }

  /** Peers exchange JSON, with binary data in Base64. */
  send(message: unknown): void {
    this.counts.messages++;
    this.counts.bytes += JSON.stringify(message, function (this: Record<string, unknown>, key: string, value: unknown) {
      const original = this[key];
      return original instanceof Uint8Array ? Buffer.from(original).toString("base64") : value;
    }).length;
  }
}
