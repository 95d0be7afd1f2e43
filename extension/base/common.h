/*
 * common.h
 *		Constants that several modules share, and differences between versions of PostgreSQL.
 *
 * The library runs on Linux only: CLOCK_BOOTTIME and /proc are used.
 */
#ifndef PG_REPLICA_COMMON_H
#define PG_REPLICA_COMMON_H

#include "access/xlog.h"
#if PG_VERSION_NUM >= 190000
#include "utils/wait_event.h"	/* pgstat.h includes it in older versions */
#endif

/* The library uses the server's internal structures, some through casts that no compiler checks. */
#if PG_VERSION_NUM < 130000 || PG_VERSION_NUM >= 200000
#error "this release of pg_replica supports PostgreSQL 13 to 19; select one of them with PG_CONFIG"
#endif

#define PG_REPLICA_VERSION "0.11.0"
#define NANOS_PER_MILLI INT64CONST(1000000)

static inline XLogRecPtr
pg_replica_flushed_lsn(void)
{
#if PG_VERSION_NUM >= 150000
	return GetFlushRecPtr(NULL);
#else
	return GetFlushRecPtr();
#endif
}

/* The parameters of a ProcessUtility_hook, and the arguments for calling the next hook. */
#if PG_VERSION_NUM >= 140000
#define UTILITY_PARAMETERS \
	PlannedStmt *statement, const char *queryString, bool readOnlyTree, ProcessUtilityContext context, \
	ParamListInfo params, QueryEnvironment *queryEnv, DestReceiver *dest, QueryCompletion *completion
#define UTILITY_ARGUMENTS statement, queryString, readOnlyTree, context, params, queryEnv, dest, completion
#else
#define UTILITY_PARAMETERS \
	PlannedStmt *statement, const char *queryString, ProcessUtilityContext context, \
	ParamListInfo params, QueryEnvironment *queryEnv, DestReceiver *dest, QueryCompletion *completion
#define UTILITY_ARGUMENTS statement, queryString, context, params, queryEnv, dest, completion
#endif

/* Returns a field of an ErrorResponse or NoticeResponse, or "". Each field is a type byte and a string. */
static inline const char *
pg_replica_error_field(const char *body, size_t length, char wanted)
{
	for (const char *field = body; field < body + length && *field != '\0'; field += strlen(field) + 1)
		if (*field == wanted)
			return field + 1;
	return "";
}

/* True for PgBouncer's connect_query and server_reset_query (src/features/proxy/cli/directory/sessions.ts). */
static inline bool
pg_replica_is_pooler_query(const char *query)
{
	static const char prefix[] = "/* pg_replica: reset */";

	return query != NULL && strncmp(query, prefix, strlen(prefix)) == 0;
}

/* memberName() in src/postgres/replication/slots.ts */
#define PG_REPLICA_MEMBER_PREFIX "pg_replica_"

#endif							/* PG_REPLICA_COMMON_H */
