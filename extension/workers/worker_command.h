/*
 * worker_command.h
 *		An entry in a worker's table of commands.
 */
#ifndef PG_REPLICA_WORKER_COMMAND_H
#define PG_REPLICA_WORKER_COMMAND_H

#include "lib/stringinfo.h"
#include "nodes/pg_list.h"

typedef struct WorkerCommand
{
	const char *name;			/* NULL ends a table */
	int			min_arguments;
	void		(*run) (List *arguments, StringInfo result);	/* appends one JSON value, or nothing for null */
} WorkerCommand;

#endif							/* PG_REPLICA_WORKER_COMMAND_H */
