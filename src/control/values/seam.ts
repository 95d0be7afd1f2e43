/** A place where the core asks what the optional features add. Only src/app fills it, before anything else runs. */
export class Seam<Part> {
  #parts: readonly Part[] = [];

  get parts(): readonly Part[] {
    return this.#parts;
  }

  fill(parts: ReadonlyArray<Part | undefined>): void {
    this.#parts = parts.filter((part) => part !== undefined);
  }

  /** Combines the fields that each part contributes. */
  merge<T extends object>(pick: (part: Part) => T | undefined): T {
    return Object.assign({}, ...this.#parts.map(pick));
  }

  /** Returns a getter for a value that depends on the parts, and so cannot be built while the modules load. */
  derive<T>(build: () => T): () => T {
    let built: { readonly from: readonly Part[]; readonly value: T } | undefined;
    return () => {
      if (built?.from !== this.#parts) built = { from: this.#parts, value: build() };
      return built.value;
    };
  }
}
