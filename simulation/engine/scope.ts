/** The agent is the process that runs Raft. The machine, with PostgreSQL and its shared memory, outlives the agent. */
export type Scope = "agent" | "machine";
