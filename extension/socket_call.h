/*
 * socket_call.h
 *		SQL function -> agent: one JSON line out, one back, over the agent's local socket.
 */
#ifndef PG_REPLICA_SOCKET_CALL_H
#define PG_REPLICA_SOCKET_CALL_H

#include "nodes/parsenodes.h"

#pragma GCC visibility push(hidden)

extern void pg_replica_check_tablespace(const CreateTableSpaceStmt *create);

#pragma GCC visibility pop

#endif							/* PG_REPLICA_SOCKET_CALL_H */
