/** Parses the Raft addresses given to --host, --from and --peers. */

import { isUnable } from "../../control/values/unable.js";
import { type Address, parseAddress } from "../../transport/addresses.js";
import { CliError } from "../errors.js";

const defaultRaftPort = 7400;

/** @throws CliError */
export function splitHostPort(text: string, option: string): Address {
  const address = parseAddress(text, defaultRaftPort);
  if (!isUnable(address)) return address;
  const hint = `Use HOST or HOST:PORT, where PORT is the node's pg_replica.raft_port (default: ${defaultRaftPort}).`;
  throw new CliError("bad-address", `invalid address in ${option}: ${address.why}`, hint);
}
