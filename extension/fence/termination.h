/*
 * termination.h
 *		Keeps a terminated backend from revealing a commit that the standbys have not confirmed.
 */
#ifndef PG_REPLICA_TERMINATION_H
#define PG_REPLICA_TERMINATION_H

#include "access/xlogdefs.h"

#pragma GCC visibility push(hidden)

/* Call the first before a commit record is written, and the second after its wait or its abort. Neither throws. */
extern void pg_replica_defer_termination(void);
extern void pg_replica_resume_termination(XLogRecPtr commit_end);

#pragma GCC visibility pop

#endif							/* PG_REPLICA_TERMINATION_H */
