/** The parameters that say which credentials are accepted. Going back to an earlier configuration must not undo a revocation. */
import type { ConfigDocument, ServerConfig } from "../state/config.js";

type Parameters = Readonly<Record<string, string>>;

export function selectsCredentials(name: string): boolean {
  return /^(ssl_ca_file|ssl_crl_(file|dir)|pg_replica\.http_(token_file|config_token_file|protect_reads))$/.test(name);
}

/** Returns `earlier` with the current choice of credentials. */
export function withCurrentCredentials(earlier: Parameters, current: Parameters): Record<string, string> {
  return Object.fromEntries([
    ...Object.entries(earlier).filter(([name]) => !selectsCredentials(name)),
    ...Object.entries(current).filter(([name]) => selectsCredentials(name)),
  ]);
}

/** The document that a rollback from `current` to `earlier` installs. */
export function rolledBack(earlier: ConfigDocument, current: ConfigDocument): ConfigDocument {
  const { postgresql: _, nodes: __, ...rest } = earlier;
  const postgresql = section(earlier.postgresql, current.postgresql);
  const nodes = Object.keys({ ...earlier.nodes, ...current.nodes }).flatMap((name) => {
    const own = section(earlier.nodes?.[name], current.nodes?.[name]);
    return own === null ? [] : [[name, own] as const];
  });
  return { ...rest, ...(postgresql && { postgresql }), ...(nodes.length > 0 && { nodes: Object.fromEntries(nodes) }) };
}

function section(earlier: ServerConfig = {}, current: ServerConfig = {}): ServerConfig | null {
  const { parameters: before = {}, ...rest } = earlier;
  const parameters = withCurrentCredentials(before, current.parameters ?? {});
  const result = { ...(Object.keys(parameters).length > 0 && { parameters }), ...rest };
  return Object.keys(result).length > 0 ? result : null;
}
