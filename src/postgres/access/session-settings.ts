/** The identity and settings of the agent's sessions on its own server. */
import { userInfo } from "node:os";
import { parseConninfo } from "../client/conninfo.js";

export const applicationName = "pg_replica agent";

export function roleOf(dsn: string): string {
  return parseConninfo(dsn).get("user") || userInfo().username;
}

/** Keeps a superuser's statements out of the log and the statistics. A server may lack some of these settings. */
export const noStatementLogging: Readonly<Record<string, string>> = {
  log_statement: "none",
  log_duration: "off",
  log_min_duration_statement: "-1",
  log_min_duration_sample: "-1",
  log_transaction_sample_rate: "0",
  log_min_error_statement: "panic",
  log_parameter_max_length_on_error: "0",
  debug_print_raw_parse: "off",
  debug_print_parse: "off",
  debug_print_rewritten: "off",
  debug_print_plan: "off",
  "pgaudit.log": "none",
  "auto_explain.log_min_duration": "-1",
  "pg_stat_statements.track": "none",
};

/** These override server, role and database settings, none of which may change what the agent's statements mean. */
export const sessionSettings: Readonly<Record<string, string>> = {
  search_path: "pg_catalog",
  role: "none",
  // A missing library would make every connection fail.
  local_preload_libraries: "",
  session_preload_libraries: "",
  // Disables event triggers, including login triggers.
  session_replication_role: "replica",
  statement_timeout: "0",
  idle_in_transaction_session_timeout: "0",
  // A standby keeps a dead primary's locks until it is promoted, so waiting for one may never end.
  lock_timeout: "250",
  exit_on_error: "off",
  default_transaction_isolation: "read committed",
  default_transaction_read_only: "off",
  // Always flush, and never wait for a standby, which may itself be waiting for the agent.
  synchronous_commit: "local",
  standard_conforming_strings: "on",
  array_nulls: "on",
  transform_null_equals: "off",
  TimeZone: "UTC",
  DateStyle: "ISO",
  IntervalStyle: "postgres",
  extra_float_digits: "1",
  jit: "off",
  max_parallel_workers_per_gather: "0",
  // The statements are frequent, and some contain passwords.
  client_min_messages: "warning",
  ...noStatementLogging,
};

/** Settings that older servers do not have. */
export const newerSessionSettings: Readonly<Record<string, string>> = {
  idle_session_timeout: "0",
  transaction_timeout: "0",
  restrict_nonsystem_relation_kind: "",
  event_triggers: "off",
};
