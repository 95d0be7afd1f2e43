/** Where a node keeps its files. A caller leaves out what it does not know for certain. */
export interface NodeFiles {
  readonly stateDir: string;
  readonly pgdata?: string | undefined;
  readonly configFile?: string | undefined;
}

export type Change = (
  | { readonly kind: "move"; readonly path: string; readonly to: string }
  | { readonly kind: "write"; readonly path: string; readonly text: string }
  | { readonly kind: "remove"; readonly path: string }
) & {
  /** True if no start depends on it, so that it can wait for the next agent. */
  readonly canWait?: boolean;
};
