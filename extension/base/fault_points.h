/*
 * fault_points.h
 *		Named places where a test can hold a process of the server, in the fault-injection build only.
 *
 * In the shipped library, FAULT_POINT() expands to nothing. `make FAULT_INJECTION=1` builds a second library with the
 * same file name in a separate directory. There, a process that reaches a point waits for as long as one of these files
 * exists in STATE_DIR/fault_points:
 *
 *	POINT		holds every process of this server
 *	POINT.PID	holds this one process
 *
 * A waiting process handles no interrupts, as if it were stopped or swapped out, and pg_stat_activity shows
 * application_name = 'held at POINT'. Removing the file (or the directory) releases it.
 *
 * The points, in the order in which a commit passes them:
 *	statement_checked	the fence has let a statement through; nothing of it has run yet
 *	cancel_held			quorum mode: the list has been checked and cancels are held
 *	before_check		all is done but the commit; the fence has not checked it yet
 *	after_check			the fence has let the commit through; its record is not written yet
 *	after_commit		the commit is final and visible here; the fence has not checked it again
 *	before_answer		the fence has checked it again; the reply is not sent yet
 */
#ifndef PG_REPLICA_FAULT_POINTS_H
#define PG_REPLICA_FAULT_POINTS_H

#ifdef PG_REPLICA_FAULT_INJECTION
#define FAULT_POINT(name) pg_replica_fault_point(name)

extern void pg_replica_install_fault_points(void);
extern void pg_replica_fault_point(const char *name);
#else
#define FAULT_POINT(name) ((void) 0)
#define pg_replica_install_fault_points() ((void) 0)
#endif

#endif							/* PG_REPLICA_FAULT_POINTS_H */
