/*
 * member_names.c
 *		Restricts which roles may stream under a member's name.
 *
 * In quorum mode a commit is acknowledged when members have confirmed it, and PostgreSQL knows a member by its
 * application_name alone. Any role with REPLICATION, one for backups for example, could take such a name and confirm
 * WAL that no member has. These names are therefore reserved for superusers and the role in
 * pg_replica.replication_user.
 *
 * The name is checked at the end of each walsender transaction, which covers both session startup and any SET.
 * START_REPLICATION cannot run inside a transaction, so it never uses an unchecked name.
 * Enforces invariant only-members-confirm.
 */
#include "postgres.h"

#include "access/xact.h"
#include "miscadmin.h"
#include "utils/guc.h"
#include "utils/guc_tables.h"

#include "base/common.h"
#include "base/settings.h"
#include "fence/member_names.h"

static bool
may_be_a_member(Oid role, const char *name)
{
	return superuser_arg(role) || (name != NULL && strcmp(name, pg_replica_replication_user) == 0);
}

/*
 * Returns the application_name that the session will have after the commit. Until then, SET LOCAL can hide an earlier
 * SET.
 */
static const char *
committed_name(void)
{
	const struct config_generic *setting = pg_replica_find_setting("application_name");

	if (setting != NULL && setting->stack != NULL && setting->stack->state == GUC_SET_LOCAL)
		return setting->stack->masked.val.stringval;
	return application_name;
}

/* Ends a session that has a member's name but not a member's role. Call this only in walsenders. */
void
pg_replica_check_member_name(XactEvent event)
{
	const char *name;
	const char *role;

	if (event != XACT_EVENT_PRE_COMMIT && event != XACT_EVENT_PRE_PREPARE)
		return;
	name = committed_name();
	/* PostgreSQL compares these names without regard to case. */
	if (name == NULL || pg_strncasecmp(name, PG_REPLICA_MEMBER_PREFIX, strlen(PG_REPLICA_MEMBER_PREFIX)) != 0)
		return;
	role = GetUserNameFromId(GetSessionUserId(), true);
	if (may_be_a_member(GetSessionUserId(), role))
		return;
	ereport(FATAL,
			(errcode(ERRCODE_INSUFFICIENT_PRIVILEGE),
			 errmsg("role \"%s\" may not replicate as \"%s\"", role ? role : "?", name),
			 errdetail("This name is reserved for cluster members, because they can confirm synchronous commits."),
			 errhint("Choose another application_name.")));
}
