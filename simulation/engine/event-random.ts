import { mix, Random } from "./random.js";

/** The stream of one purpose on one node, or on none if `node` is 0. */
export function streamOf(seed: number, node: number, purpose: string): Random {
  let stream = mix(0x5eed, node);
  for (let index = 0; index < purpose.length; index++) stream = mix(stream, purpose.charCodeAt(index));
  return new Random(seed, stream);
}

/**
 * Draws from the stream of the current event's node and name. If an agent polls more often or sends one more message,
 * the faults and the other nodes still get the same numbers.
 */
export class EventRandom extends Random {
  readonly #seed: number;
  readonly #streams: Array<Map<string, Random>> = [];
  #node = 0;
  #name = "start";

  constructor(seed: number) {
    super(seed, 0);
    this.#seed = seed;
  }

  enter(node: number, name: string): void {
    this.#node = node;
    this.#name = name;
  }

  override next(): number {
    this.#streams[this.#node] ??= new Map();
    const streams = this.#streams[this.#node] as Map<string, Random>;
    let stream = streams.get(this.#name);
    if (stream === undefined) {
      stream = streamOf(this.#seed, this.#node, this.#name);
      streams.set(this.#name, stream);
    }
    return stream.next();
  }
}
