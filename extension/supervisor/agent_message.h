/*
 * agent_message.h
 *		Encodes and parses the JSON lines between the supervisor and the agent (docs/internals/supervisor-protocol.md).
 */
#ifndef PG_REPLICA_AGENT_MESSAGE_H
#define PG_REPLICA_AGENT_MESSAGE_H

#include "base/lease.h"
#include "wal/resume_check.h"
#include "wal/successors.h"

#pragma GCC visibility push(hidden)

typedef enum AgentMessageType
{
	AGENT_LOG,
	AGENT_STAMP,
	AGENT_TOKEN,
	AGENT_RENEW,
	AGENT_OPEN,
	AGENT_EXPIRE,
	AGENT_REPLAY,
	AGENT_STATUS,
	AGENT_HOLD,
	AGENT_ADMIT,
	AGENT_REPAIR,
	AGENT_SUCCESSORS,
	AGENT_STOP
} AgentMessageType;

typedef struct AgentMessage
{
	AgentMessageType type;
	int64		id;
	PgReplicaToken token;
	uint64		stamp_ns;
	int64		duration_ms;
	int			mode;			/* of a renewal: the cluster's mode, or MODE_UNKNOWN */
	int			level;			/* log messages only: an elevel below ERROR */
	char	   *text;			/* log messages only */
	bool		immediate;		/* of a stop */
	PgReplicaSuccessors successors;
	PgReplicaSwitches switches;
} AgentMessage;

/* Returns false for an invalid line. Allocates in the current context; never throws. */
extern bool agent_message_parse(const char *line, AgentMessage *message);

/* Notes how the server last stopped. The postmaster calls this before the startup process changes pg_control. */
extern void agent_message_note_last_stop(void);

/* Each returns one palloc'd line without the newline. */
extern char *agent_message_config(const char *marker_key);
extern char *agent_message_stamp(int64 id, uint64 stamp_ns);
extern char *agent_message_lease(int64 id, PgReplicaLease lease);
extern char *agent_message_replay(int64 id, uint64 lsn, uint32 timeline, bool at_end);
extern char *agent_message_status(int64 id);
extern char *agent_message_streams(int64 id);
extern char *agent_message_shutdown(void);
extern char *agent_message_released(PgReplicaToken token, int backends, bool gone);

#pragma GCC visibility pop

#endif							/* PG_REPLICA_AGENT_MESSAGE_H */
