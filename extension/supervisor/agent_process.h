/*
 * agent_process.h
 *		Starts the agent and manages the non-blocking, line-based pipe to it.
 */
#ifndef PG_REPLICA_AGENT_PROCESS_H
#define PG_REPLICA_AGENT_PROCESS_H

#include "lib/stringinfo.h"

#pragma GCC visibility push(hidden)

typedef struct AgentProcess
{
	pid_t		pid;			/* 0: not running */
	int			fd;				/* our end of the socketpair, -1: none */
	StringInfoData in;			/* bytes of lines not yet complete */
	StringInfoData out;			/* bytes not yet written to the socket */
	bool		skipping;		/* inside a line that is too long */
	bool		broken;			/* the agent is not reading; disconnect so that it exits */
} AgentProcess;

#define AGENT_LINE_MAX (64 * 1024)

extern void agent_process_init(AgentProcess *agent);

/* Starts the agent. On failure, returns false and sets *problem (palloc'd). */
extern bool agent_process_start(AgentProcess *agent, const char *node_path, char **problem);

/* Reads the available input and calls `handle` for each complete line. Returns false if the agent closed its end. */
extern bool agent_process_read(AgentProcess *agent, void (*handle) (const char *line, void *arg), void *arg);

/* Queues a line (the newline is added) and writes what the socket takes. Never blocks. */
extern void agent_process_send(AgentProcess *agent, const char *line);
extern void agent_process_flush(AgentProcess *agent);
extern void agent_process_hang_up(AgentProcess *agent);

#pragma GCC visibility pop

#endif							/* PG_REPLICA_AGENT_PROCESS_H */
