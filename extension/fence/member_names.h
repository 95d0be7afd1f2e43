/*
 * member_names.h
 *		Restricts which roles may stream under a member's name.
 */
#ifndef PG_REPLICA_MEMBER_NAMES_H
#define PG_REPLICA_MEMBER_NAMES_H

#include "access/xact.h"

#pragma GCC visibility push(hidden)

extern void pg_replica_check_member_name(XactEvent event);

#pragma GCC visibility pop

#endif							/* PG_REPLICA_MEMBER_NAMES_H */
