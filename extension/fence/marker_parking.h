/*
 * marker_parking.h
 *		Lets an administrator replace the agents' database, as the restore of a dump does.
 */
#ifndef PG_REPLICA_MARKER_PARKING_H
#define PG_REPLICA_MARKER_PARKING_H

#include "lib/stringinfo.h"
#include "nodes/pg_list.h"

#pragma GCC visibility push(hidden)

typedef enum DatabaseUse
{
	DATABASE_UNKNOWN,			/* the agent has not named its database */
	DATABASE_UNUSED,
	DATABASE_NEEDED,
	DATABASE_REPLACEABLE		/* the agents' database, whose marker may be parked */
} DatabaseUse;

extern Size pg_replica_agent_database_size(void);
extern void pg_replica_agent_database_attach(void);
extern void pg_replica_use_database(List *arguments, StringInfo result);
extern DatabaseUse pg_replica_database_use(const char *database);
extern void pg_replica_park_marker(void);

#pragma GCC visibility pop

#endif							/* PG_REPLICA_MARKER_PARKING_H */
