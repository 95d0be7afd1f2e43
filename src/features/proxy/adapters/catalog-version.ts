const catalogs = ["pg_authid", "pg_auth_members", "pg_database", "pg_db_role_setting"];

/**
 * The result changes with any role, membership, database or privilege on a database. Such a change fires no event trigger, but
 * it adds or removes a row, or gives a row a new xmin. Summing those costs far less than evaluating privileges.
 */
export const catalogVersionSql = `SELECT concat_ws(' ', ${catalogs
  .map((catalog) => `(SELECT concat(count(*), ':', sum(xmin::text::bigint)) FROM ${catalog})`)
  .join(", ")}) AS version`;
