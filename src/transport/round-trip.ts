/** Estimates the round-trip time of one connection from requests that the peer answers in order. */

const sampleCount = 3;

export class RoundTrip {
  readonly #sentAtMs: number[] = [];
  #samplesMs: number[] = [];

  sent(nowMs: number): void {
    this.#sentAtMs.push(nowMs);
  }

  answered(nowMs: number): void {
    const sentAtMs = this.#sentAtMs.shift();
    if (sentAtMs !== undefined) this.#samplesMs = [...this.#samplesMs, nowMs - sentAtMs].slice(-sampleCount);
  }

  /** The minimum of the latest samples, so that a pause of either process is not taken for latency. Null without a sample. */
  get estimateMs(): number | null {
    return this.#samplesMs.length === 0 ? null : Math.min(...this.#samplesMs);
  }
}
