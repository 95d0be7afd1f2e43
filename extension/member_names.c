/*
 * member_names.c
 *		Who may stream from this server under the name of a member.
 *
 * In quorum mode a commit is acknowledged when members have confirmed it, and PostgreSQL knows a member by its
 * application_name alone. Any role with REPLICATION, one for backups for example, could take such a name and confirm what
 * no member has. So these names are kept for superusers and the role in pg_replica.replication_user.
 *
 * A walsender's name is what it is when a transaction ends: the one that begins every session, or one that has changed it.
 * START_REPLICATION is refused inside of a transaction, so none streams under a name that was not looked at.
 */
#include "pg_replica.h"

#include "access/xact.h"
#include "miscadmin.h"
#include "utils/guc.h"
#include "utils/guc_tables.h"

static bool
may_be_a_member(Oid role, const char *name)
{
	return superuser_arg(role) || (name != NULL && strcmp(name, pg_replica_replication_user) == 0);
}

/* After the commit. A SET LOCAL hides the name of a SET before it, which then comes back. */
static const char *
name_that_stays(void)
{
	const struct config_generic *setting = pg_replica_find_setting("application_name");

	if (setting != NULL && setting->stack != NULL && setting->stack->state == GUC_SET_LOCAL)
		return setting->stack->masked.val.stringval;
	return application_name;
}

/* In a walsender only. */
void
pg_replica_check_member_name(XactEvent event)
{
	const char *name;
	const char *role;

	if (event != XACT_EVENT_PRE_COMMIT && event != XACT_EVENT_PRE_PREPARE)
		return;
	name = name_that_stays();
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
