/** The transactions of `pgbench -M prepared` at scale 1, with the same values in every run. */
import type pg from "pg";
import type { Workload } from "./result.js";

export function transaction(client: pg.Client, workload: Workload): (number: number) => Promise<unknown> {
  const run = (name: string, text: string, ...values: number[]) => client.query({ name, text, values });
  const accountOf = (number: number) => 1 + ((number * 7919) % 100_000);
  const select = (aid: number) => run("select", "SELECT abalance FROM pgbench_accounts WHERE aid = $1", aid);
  if (workload === "select") return (number) => select(accountOf(number));
  if (workload === "quorumInsert") return () => run("single", "INSERT INTO single (at) VALUES (now())");
  return async (number) => {
    const [aid, tid, delta] = [accountOf(number), 1 + (number % 10), (number % 1000) - 500];
    await run("begin", "BEGIN");
    await run("accounts", "UPDATE pgbench_accounts SET abalance = abalance + $1 WHERE aid = $2", delta, aid);
    await select(aid);
    await run("tellers", "UPDATE pgbench_tellers SET tbalance = tbalance + $1 WHERE tid = $2", delta, tid);
    await run("branches", "UPDATE pgbench_branches SET bbalance = bbalance + $1 WHERE bid = $2", delta, 1);
    const history = "INSERT INTO pgbench_history (tid, bid, aid, delta, mtime) VALUES ($1, $2, $3, $4, now())";
    await run("history", history, tid, 1, aid, delta);
    await run("end", "END");
  };
}
